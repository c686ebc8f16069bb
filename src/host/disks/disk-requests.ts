/** What members with encrypted disks ask each other. Other members lack these protocols. */
import * as z from 'zod'
import type { NodeId } from '../../core/base/ids.ts'
import { diskReportSchema } from '../../core/disks/lock-out.ts'
import { KeyedRateLimits } from '../base/rate-limit.ts'
import { connectSoon, type MemberNetwork } from '../net/p2p/connections/connect-soon.ts'
import { type RequestType, respond, sendRequest, viaPeer } from '../net/p2p/streams/request-response.ts'
import { jsonCodec } from '../net/p2p/streams/typed-stream.ts'
import { type Offer, offerSchema } from './clevis.ts'

/** A server has a key for each machine, of 4,096 in the largest mesh. */
const LIMITS = { codec: jsonCodec({ frameBytesMax: 512 * 1024 }), streamsMax: 4, answerMs: 60_000 }
const REQUESTS_PER_SECOND = 1
const REQUESTS_BURST = 20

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

export class DiskRequests {
  readonly #network: MemberNetwork
  readonly #isMember: (id: NodeId) => boolean

  constructor(network: MemberNetwork, isMember: (id: NodeId) => boolean) {
    this.#network = network
    this.#isMember = isMember
  }

  async ask<Q, A>(id: NodeId, type: RequestType<Q, A>, question: Q, signal: AbortSignal): Promise<A> {
    if (!(await connectSoon(this.#network, id, signal))) throw new Error('it is not connected')
    return await sendRequest(viaPeer(this.#network.streams, id), type, question, signal)
  }

  serve<Q, A>(type: RequestType<Q, A>, answer: (question: Q, from: NodeId) => A | Promise<A>): Promise<void> {
    const requests = new KeyedRateLimits(REQUESTS_PER_SECOND, REQUESTS_BURST)
    return this.#network.streams.handle(type.protocol, type.streamsMax, (from, stream) => {
      if (!this.#isMember(from)) stream.abort(new Error('no member'))
      else if (!requests.take(from, performance.now())) stream.abort(new Error('too many requests'))
      else void respond(stream, type, (question) => answer(question, from))
    })
  }
}
