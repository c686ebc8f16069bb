/** Defines the RPCs that any member may send about pairings. Those that only servers send are in ../calls.ts. */

import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import { jsonCodec } from '../../../host/net/p2p/streams/typed-stream.ts'
import type { DedicatedCall } from '../../../host/net/rpc/call.ts'
import { volumePathSchema } from '../calls.ts'
import { originSchema } from '../core/copies.ts'
import { pairingSchema, RENEW_TIMEOUT_MS, type Renewal, renewalSchema } from '../core/pairing.ts'
import { claimSchema } from '../core/record.ts'
import { type Successor, successorSchema } from '../core/standby-copies.ts'

const LIMITS = { codec: jsonCodec({ frameBytesMax: 1024 ** 2 }), streamsMax: 64 }
const SERVER_RATE = { perSecond: 2, burst: 20 }

/** The primary asks its standby for a lease. */
export const RENEW_CALL: DedicatedCall<Renewal, { isGranted: boolean }> = {
  ...LIMITS,
  protocol: '/muster/volume-standby/renew/1',
  request: renewalSchema,
  response: z.object({ isGranted: z.boolean() }),
  timeoutMs: RENEW_TIMEOUT_MS,
}

const syncRequestSchema = z.object({
  /** The pairings that the caller takes part in. */
  known: z.array(pairingSchema).max(1_024),
  /** The IDs of those that the caller, as their primary, wants to end. */
  ending: z.array(z.string()).max(1_024),
})
export type SyncRequest = Inferred<typeof syncRequestSchema>

const endedPairingSchema = z.object({
  id: z.string(),
  /** The caller's directories whose volumes have moved to another machine. */
  outdated: z.array(
    z.object({
      path: volumePathSchema,
      isOutdated: z.boolean(),
      isCreatedOnMount: z.boolean(),
      origin: originSchema.optional(),
    }),
  ),
  /** Only muster 0.10.0 reads this field, and requires it. */
  isPrimaryAlive: z.boolean(),
})
export type EndedPairing = Inferred<typeof endedPairingSchema>

const syncAnswerSchema = z.object({
  /** The stored pairings in which the caller is the primary or the standby. */
  pairings: z.array(pairingSchema),
  /** The known pairings that have ended for certain. */
  ended: z.array(endedPairingSchema),
  /** The volume paths whose standby copies muster 0.10.0 keeps. It requires this field. */
  wanted: z.array(z.string()),
})
export type SyncAnswer = Inferred<typeof syncAnswerSchema>

/** A machine asks a server about its pairings. */
export const SYNC_CALL: DedicatedCall<SyncRequest, SyncAnswer | null> = {
  ...LIMITS,
  protocol: '/muster/volume-standby/sync/1',
  request: syncRequestSchema,
  response: syncAnswerSchema.nullable(),
  rate: SERVER_RATE,
  timeoutMs: 6_000,
}

/** A machine asks a server for the successors of its standby copies at these paths. The answer has the same order. */
export const SUCCESSORS_CALL: DedicatedCall<{ paths: readonly string[] }, Successor[][] | null> = {
  ...LIMITS,
  protocol: '/muster/volume-standby/successors/1',
  request: z.object({ paths: z.array(volumePathSchema).max(4_096) }),
  response: z.array(z.array(successorSchema)).nullable(),
  rate: SERVER_RATE,
  timeoutMs: 10_000,
}

/** A draining machine asks the leader to move its volumes. The answer lists those that have yet to leave. */
export const HANDOVER_CALL: DedicatedCall<object, { leaving: readonly string[] } | null> = {
  ...LIMITS,
  protocol: '/muster/volume-standby/handover/1',
  request: z.object({}),
  response: z.object({ leaving: z.array(claimSchema) }).nullable(),
  rate: SERVER_RATE,
  timeoutMs: 15_000,
}
