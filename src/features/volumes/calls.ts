/**
 * Defines the volume RPCs that servers send to machines. A call may take hours, and fails if a side stops responding.
 */

import { isAbsolute, resolve } from 'node:path'
import * as z from 'zod'
import type { DeepReadonly } from '../../core/base/inferred.ts'
import { writeSpanSchema } from '../../core/base/write-span.ts'
import { jsonCodec } from '../../host/net/p2p/streams/typed-stream.ts'
import type { DedicatedCall, PeerCallHandler } from '../../host/net/rpc/call.ts'
import { handleDedicated } from '../../host/net/rpc/call.ts'
import { isUnsupportedCall } from '../../host/net/rpc/dedicated.ts'
import type { PeerClient } from '../../host/net/rpc/peers.ts'
import { originSchema, volumeCopySchema } from './core/copies.ts'
import { backupsSchema } from './core/listing.ts'
import { primaryReportSchema, revocationSchema, takeoverSchema } from './core/pairing.ts'
import { pathStateSchema } from './core/path-state.ts'
import { methodSchema } from './core/policy.ts'
import {
  claimSchema,
  copySchema,
  type Machine,
  reasonSchema,
  savedSchema,
  templateSchema,
} from './core/record.ts'
import { locatedSnapshotSchema, snapshotIdSchema, snapshotSchema } from './core/snapshots.ts'
import { ancestrySchema, storedCopySchema } from './core/standby-copies.ts'
import { toErrorReason, VolumeError } from './errors.ts'

export const volumePathSchema = z
  .string()
  .max(4_096)
  .refine((path) => isAbsolute(path) && resolve(path) !== '/')
const pathRequestSchema = z.object({ path: volumePathSchema })
export const repositorySchema = z.object({
  address: z.string().startsWith('rest:http://'),
  password: z.string(),
})
const transferPassSchema = pathRequestSchema.extend({ order: z.uuid(), isFinal: z.boolean() })
const hostSchema = z.union([z.ipv4(), z.ipv6()])
const listenerSchema = z.object({ port: z.int().min(1).max(65_535), secret: z.hex().max(64) })
const previousDataPathSchema = z.string().max(4_200).nullable()

const unusedDirectoriesSchema = z
  .array(volumeCopySchema.pick({ path: true, bytes: true, origin: true }))
  .max(10_000)

const pairingRequestSchema = z.object({ pairing: z.uuid() })

/** The RPCs for the primary and the standby of a pairing. See core/pairing.ts. */
const STANDBY_CALLS = {
  /** Makes the machine ask a server about its pairings. */
  sync: { asks: z.null(), gives: z.null() },
  primaryReports: { asks: z.null(), gives: z.array(primaryReportSchema).max(1_024) },
  /** Makes the standby refuse all further leases, if the last one has expired and its copy is current. */
  takeOver: { asks: pairingRequestSchema, gives: takeoverSchema },
  /** Asks a standby that has taken over which writes its copy may lack. The answer is null if that is unknown. */
  lostWrites: { asks: pairingRequestSchema, gives: writeSpanSchema.nullable() },
  /** Like `takeOver` for a restore, which does not need the copy. */
  revokeLease: { asks: pairingRequestSchema.extend({ isDryRun: z.boolean() }), gives: revocationSchema },
  /** Fails if a pod on the machine has the volume mounted. */
  requireUnused: { asks: pathRequestSchema, gives: z.null() },
  /** Makes the primary send the last writes to a volume whose pods have ended, or to all volumes of the pairing. */
  flush: {
    asks: pairingRequestSchema.extend({ path: volumePathSchema, isWholeSet: z.boolean().optional() }),
    gives: z.null(),
  },
  /** Makes the standby's copy the data that `swap` puts in place. */
  stage: { asks: pairingRequestSchema.extend({ path: volumePathSchema, order: z.uuid() }), gives: z.null() },
  /** Returns the ancestry of a volume's directory. See core/standby-copies.ts. */
  ancestry: { asks: pathRequestSchema.extend({ isDeleted: z.boolean() }), gives: ancestrySchema },
  /** Lists the machine's standby copies, and the originals that it has kept after handovers. */
  standbyCopies: { asks: z.null(), gives: z.array(storedCopySchema).max(4_096) },
  /** Like `retire` for a volume that has moved with all its writes. A later standby copy starts from its directory. */
  keepAsSeed: { asks: pathRequestSchema.extend({ isCreatedOnMount: z.boolean() }), gives: z.null() },
}
export type StandbyCallName = keyof typeof STANDBY_CALLS

/** The RPCs for backup repositories, standbys and unused copies. */
const REPOSITORY_CALLS = {
  ...STANDBY_CALLS,
  /** Lists the machine's set-aside and unclaimed volume directories. See machine/unclaimed.ts. */
  directories: {
    asks: z.object({
      roots: z.array(volumePathSchema),
      paths: z.array(volumePathSchema),
      claimed: z.array(z.string()),
      /** True if the directories need not be measured. */
      isBrief: z.boolean(),
    }),
    gives: z.object({ setAside: unusedDirectoriesSchema, unclaimed: unusedDirectoriesSchema }),
  },
  /** Deletes an unclaimed volume directory, unless it overlaps one of the volumes at the paths `claimed`. */
  discardUnclaimed: { asks: pathRequestSchema.extend({ claimed: z.array(z.string()) }), gives: z.null() },
  /** Lists the claims that have a repository on the machine's disk. */
  repositories: { asks: z.null(), gives: z.array(claimSchema) },
  /** Lists the backups in one of those repositories, and fails unless all of them are readable. */
  snapshots: { asks: z.object({ claim: claimSchema }), gives: z.array(snapshotSchema) },
  /** Makes a server fetch the backups that it lacks. It returns all the backups that it has afterwards. */
  replicate: {
    asks: z.object({
      claim: claimSchema,
      missing: z.array(locatedSnapshotSchema),
      template: templateSchema.optional(),
      /** The repository's last known state, if the server is to check and prune it when that is due. */
      copy: copySchema.nullable(),
      /** True if a machine with these backups is about to leave. */
      isHandover: z.boolean(),
      isUrgent: z.boolean(),
    }),
    gives: z.object({
      snapshots: z.array(snapshotSchema),
      copy: copySchema.nullable(),
      /** Why some of the missing backups could not be fetched. */
      failure: reasonSchema.nullable(),
    }),
  },
  /** Copies backups from the machine's repository to the one that the caller serves. */
  upload: {
    asks: z.object({
      claim: claimSchema,
      repository: repositorySchema,
      ids: z.array(snapshotIdSchema).min(1),
      isUrgent: z.boolean(),
    }),
    gives: z.null(),
  },
}

/** The RPCs by name. `asks` is the schema of the request, and `gives` is the schema of the response. */
const CALLS = {
  ...REPOSITORY_CALLS,
  /**
   * The RPC that checks whether a volume's directory exists. An existing directory is `known` if muster has backed it
   * up or restored it on this disk before, and `unknown` otherwise.
   */
  look: { asks: pathRequestSchema, gives: z.enum(['missing', 'unknown', 'known']) },
  /** Copies several volumes in one pause. A paused `save` with the same `moment` then uploads a volume's copy. */
  capture: {
    asks: z.object({
      paths: z.array(volumePathSchema).min(1).max(1_024),
      moment: z.uuid(),
      pauseMs: z.number().min(1).max(60_000),
      isUrgent: z.boolean(),
    }),
    gives: z.null(),
  },
  save: {
    asks: pathRequestSchema.extend({
      repository: repositorySchema,
      method: methodSchema,
      /** The metadata to store with the restic snapshot. */
      about: snapshotSchema.pick({
        at: true,
        machine: true,
        volume: true,
        cluster: true,
        serial: true,
        baseline: true,
        moment: true,
      }),
      isUrgent: z.boolean(),
    }),
    gives: savedSchema,
  },
  /** Deletes the leftovers of an earlier restore, and checks that a backup of this size can be restored. */
  clear: {
    asks: pathRequestSchema.extend({ bytes: z.number(), diskBytes: z.number().optional() }),
    gives: z.null(),
  },
  /** Restores a restic snapshot into a temporary directory next to the volume. */
  fetch: {
    asks: pathRequestSchema.extend({
      repository: repositorySchema,
      snapshot: snapshotIdSchema,
      /** The ID of the restore request. */
      order: z.uuid(),
    }),
    gives: z.null(),
  },
  /** Replaces the volume's directory with the restored one, and returns the old data's new path. It is idempotent. */
  swap: { asks: pathRequestSchema.extend({ order: z.uuid() }), gives: previousDataPathSchema },
  /** Renames a volume's stale directory on a former machine, and returns its new path. */
  retire: {
    asks: pathRequestSchema.extend({
      /** True if the kubelet would create the directory again. See machine/placeholder.ts. */
      isCreatedOnMount: z.boolean().optional(),
      /** True if an app is waiting, so that the volume's mirror is left for a later call to delete. */
      keepsWorkFiles: z.boolean().optional(),
      origin: originSchema.optional(),
    }),
    gives: previousDataPathSchema,
  },
  /** The RPC that starts an rsync daemon on the target machine of a volume move. */
  receive: { asks: pathRequestSchema.extend({ order: z.uuid(), host: hostSchema }), gives: listenerSchema },
  /** Makes the source machine of a volume move copy the data to the target's rsync daemon. */
  send: {
    asks: transferPassSchema.extend({ to: listenerSchema.extend({ host: hostSchema }) }),
    gives: z.null(),
  },
  /** The RPC that makes the target machine of a volume move flush the received data to disk. */
  seal: { asks: transferPassSchema, gives: z.null() },
  /** Reports the disks behind some paths, which need not exist. See core/targets.ts. */
  paths: {
    asks: z.object({ paths: z.array(z.string().startsWith('/').max(4_096)) }),
    gives: z.array(pathStateSchema),
  },
  /** The RPC that asks a server to list a PersistentVolumeClaim's backups. */
  backups: { asks: z.object({ claim: claimSchema, isLocal: z.boolean().optional() }), gives: backupsSchema },
  /** Tells a server that a volume's record has changed, or is about to get a request for that server. */
  wake: { asks: z.null(), gives: z.null() },
  /** Like `wake` for a request that covers several claims, which a server without this call would run separately. */
  expectSet: { asks: z.null(), gives: z.null() },
}
type CallName = keyof typeof CALLS
export type VolumeCallRequest<N extends CallName> = DeepReadonly<z.infer<(typeof CALLS)[N]['asks']>>
export type VolumeCallResult<N extends CallName> = DeepReadonly<z.infer<(typeof CALLS)[N]['gives']>>
export type CallHandlers = {
  readonly [N in CallName]: (
    request: VolumeCallRequest<N>,
    signal: AbortSignal,
  ) => Promise<VolumeCallResult<N>>
}
/** The RPCs that act on a volume's directory. */
export type DirectoryCallName = Exclude<
  CallName,
  keyof typeof REPOSITORY_CALLS | 'backups' | 'paths' | 'wake' | 'expectSet'
>
export type CallMachine = <N extends CallName>(
  to: Machine,
  name: N,
  request: VolumeCallRequest<N>,
  signal: AbortSignal,
) => Promise<VolumeCallResult<N>>

const CALL_NAMES = Object.keys(CALLS) as CallName[]
const requestSchema = z.object({ name: z.enum(CALL_NAMES), asked: z.unknown() })
const replySchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('done'), given: z.unknown() }),
  reasonSchema.extend({ kind: z.literal('failed') }),
])

/**
 * The protocols that carry several RPCs. Do not add to these lists. A machine can report only that it lacks a protocol,
 * not that it lacks an RPC within a protocol, so every other RPC gets a protocol of its own.
 */
const SHARED_PROTOCOLS: Readonly<Record<string, string>> = {
  '/muster/volumes/1': 'look save clear fetch swap retire receive send seal backups wake',
  '/muster/volume-repositories/1':
    'sync primaryReports takeOver flush stage keepAsSeed directories discardUnclaimed repositories snapshots replicate upload',
}

const protocolOf = (name: CallName): string =>
  Object.entries(SHARED_PROTOCOLS).find(([, names]) => names.split(' ').includes(name))?.[0] ??
  `/muster/volumes/${name}/1`

const callOn = (
  protocol: string,
): DedicatedCall<z.infer<typeof requestSchema>, z.infer<typeof replySchema>> => ({
  protocol,
  codec: jsonCodec({ frameBytesMax: 2 * 1024 ** 2 }),
  request: requestSchema,
  response: replySchema,
  streamsMax: 64,
  keepaliveMs: 5_000,
  timeoutMs: 45_000,
  isForServers: true,
})

/** The error for a call that the machine's muster release does not have. */
export class OlderReleaseError extends VolumeError {
  override readonly name = 'OlderReleaseError'

  constructor(machine: string) {
    super(`the muster version on ${machine} is too old for this volume job`, `update muster on ${machine}`)
  }
}

/** The error for a call that got no response, so the machine may or may not have executed the request. */
export class NoResponseError extends VolumeError {
  override readonly name = 'NoResponseError'

  constructor(machine: string) {
    super(`${machine} does not answer`, 'run `muster status` to check whether the machine is reachable')
  }
}

export const volumeCallHandlers = (handlers: CallHandlers): PeerCallHandler[] =>
  [...new Set(CALL_NAMES.map(protocolOf))].map((protocol) =>
    handleDedicated(callOn(protocol), async ({ name, asked: request }, signal) => {
      try {
        // The cast is needed because TypeScript cannot infer that `CALLS[name]` parses the input of `handlers[name]`.
        const result = await handlers[name](CALLS[name].asks.parse(request) as never, signal)
        return { kind: 'done' as const, given: result }
      } catch (error) {
        return { kind: 'failed' as const, ...toErrorReason(error) }
      }
    }),
  )

export const volumeCaller =
  (send: PeerClient['send']): CallMachine =>
  async (to, name, request, signal) => {
    const call = callOn(protocolOf(name))
    const reply = await send(to.id, call, { name, asked: request }, signal).catch((error: unknown) => {
      signal.throwIfAborted()
      throw isUnsupportedCall(error) ? new OlderReleaseError(to.name) : new NoResponseError(to.name)
    })
    signal.throwIfAborted()
    if (reply.kind === 'failed') throw new VolumeError(`on ${to.name}, ${reply.message}`, reply.hint)
    return CALLS[name].gives.parse(reply.given) as VolumeCallResult<typeof name>
  }
