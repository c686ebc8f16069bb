/** Defines the peer RPCs between members with encrypted disks. Unencrypted members do not serve them. */

import * as z from 'zod'
import { jsonCodec } from '../../host/net/p2p/streams/typed-stream.ts'
import type { DedicatedCall } from '../../host/net/rpc/call.ts'
import { offerSchema, type TangOffer } from './clevis.ts'
import { diskReportSchema } from './core/lock-out.ts'

/**
 * The limits of the disk encryption RPCs. The frame size fits a list of 4,096 machines for which Tang keys are held.
 */
const LIMITS = {
  codec: jsonCodec({ frameBytesMax: 512 * 1024 }),
  streamsMax: 4,
  timeoutMs: 60_000,
  rate: { perSecond: 1, burst: 20 },
}

export const TANG_OFFER_CALL: DedicatedCall<object, TangOffer> = {
  ...LIMITS,
  protocol: '/muster/disk-key/1',
  request: z.object({}),
  response: offerSchema,
}

/** `keeps` lists the IDs of the machines that the member holds a Tang key for. It is empty unless `withKeys` is set. */
const stateSchema = z.object({ report: diskReportSchema.nullable(), keeps: z.array(z.string().max(128)) })

export const DISK_STATE_CALL: DedicatedCall<{ withKeys: boolean }, z.infer<typeof stateSchema>> = {
  ...LIMITS,
  protocol: '/muster/disk-state/1',
  request: z.object({ withKeys: z.boolean() }),
  response: stateSchema,
  timeoutMs: 20_000,
}
