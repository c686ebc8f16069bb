/** What members with encrypted disks ask each other. Other members lack these protocols. */
import * as z from 'zod'
import { jsonCodec } from '../../host/net/p2p/streams/typed-stream.ts'
import type { RequestType } from '../../host/net/rpc/exchange.ts'
import { type Offer, offerSchema } from './clevis.ts'
import { diskReportSchema } from './core/lock-out.ts'

/** A server has a key for each machine, of 4,096 in the largest mesh. */
const LIMITS = { codec: jsonCodec({ frameBytesMax: 512 * 1024 }), streamsMax: 4, answerMs: 60_000 }
export const RATE = { perSecond: 1, burst: 20 }

export const OFFER: RequestType<object, Offer> = {
  ...LIMITS,
  protocol: '/muster/disk-key/1',
  question: z.object({}),
  answer: offerSchema,
}

const stateSchema = z.object({ report: diskReportSchema.nullable(), keeps: z.array(z.string().max(128)) })

export const STATE: RequestType<{ withKeys: boolean }, z.infer<typeof stateSchema>> = {
  ...LIMITS,
  protocol: '/muster/disk-state/1',
  question: z.object({ withKeys: z.boolean() }),
  answer: stateSchema,
  answerMs: 20_000,
}
