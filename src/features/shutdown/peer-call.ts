/**
 * Asks another member to power off, or to prepare its factory reset. Each of the two is a protocol with streams and a
 * rate limit of its own, so that nothing else, such as logs that people follow, can use them up.
 */

import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { type Plan, resetMarkSchema } from '../../core/plan/plan.ts'
import { type ShutdownOrder, shutdownOrderSchema } from '../../core/shutdown/order.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import { type MemberNetwork, streamsTo } from '../../host/net/p2p/connections/connect-soon.ts'
import { jsonCodec } from '../../host/net/p2p/streams/typed-stream.ts'
import { askMember, type NamedMember } from '../../host/net/rpc/client.ts'
import { type RequestType, sendRequest, serveMembers, viaPeer } from '../../host/net/rpc/exchange.ts'
import type { PeerRequest } from '../../host/net/rpc/protocol.ts'
import { PeerCallError, peerCall } from '../../host/net/rpc/protocol.ts'
import { NoResetError } from '../factory-reset/errors.ts'
import type { FactoryReset } from '../factory-reset/factory-reset.ts'
import { CALL_ANSWER_MS, mayOrder } from './core/calls.ts'
import { type ShutdownReport, shutdownReportSchema } from './core/stages.ts'

const LIMITS = { codec: jsonCodec({ frameBytesMax: 16 * 1024 }), streamsMax: 8 }
/** For each member. A server calls again at each change of its order, so about ten times in a quick shutdown. */
const RATE = { perSecond: 5, burst: 50 }

const SHUTDOWN: RequestType<{ order: ShutdownOrder | null }, ShutdownReport> = {
  ...LIMITS,
  protocol: '/muster/shutdown/1',
  question: z.object({ order: shutdownOrderSchema.nullable() }),
  answer: shutdownReportSchema,
  answerMs: CALL_ANSWER_MS,
}

const resetAnswerSchema = z.discriminatedUnion('ok', [
  z.object({ ok: z.literal(true), way: z.enum(['muster', 'kairos']) }),
  z.object({ ok: z.literal(false), message: z.string().max(1_024), hint: z.string().max(1_024) }),
])
type ResetAnswer = z.infer<typeof resetAnswerSchema>

const RESET: RequestType<{ mark: string | null }, ResetAnswer> = {
  ...LIMITS,
  protocol: '/muster/factory-reset/1',
  question: z.object({ mark: resetMarkSchema.nullable() }),
  answer: resetAnswerSchema,
  // The member syncs two files first, perhaps to a busy SD card.
  answerMs: 60_000,
}

export interface PowerRequestsOptions {
  readonly self: NodeId
  plan(): Plan | null
  isMember(id: NodeId): boolean
  answerShutdown(order: ShutdownOrder | null, from: NodeId): ShutdownReport
  readonly prepareReset: FactoryReset['prepare']
  readonly log: WriteLog
}

export class PowerRequests {
  readonly #options: PowerRequestsOptions
  #network: MemberNetwork | null = null

  constructor(options: PowerRequestsOptions) {
    this.#options = options
  }

  async join(network: MemberNetwork): Promise<void> {
    this.#network = network
    const askers = { ...RATE, isMember: this.#options.isMember }
    await serveMembers(network.streams, askers, SHUTDOWN, ({ order }, from) =>
      this.#options.answerShutdown(order, from),
    )
    await serveMembers(network.streams, askers, RESET, ({ mark }, from) => this.#answerReset(mark, from))
  }

  /**
   * @param order null only asks how far the member is
   * @returns null if it does not answer
   */
  async shutdown(
    id: NodeId,
    order: ShutdownOrder | null,
    ending: AbortSignal,
  ): Promise<ShutdownReport | null> {
    const signal = AbortSignal.any([ending, AbortSignal.timeout(CALL_ANSWER_MS)])
    try {
      const report = await this.#send(id, SHUTDOWN, { order }, signal)
      return (
        report ??
        SHUTDOWN.answer.parse(await this.#inquire({ id, name: id }, { about: 'shutdown', order }, signal))
      )
    } catch {
      return null
    }
  }

  /** @param mark null only asks whether it would work */
  async prepareReset(member: NamedMember, mark: string | null, signal: AbortSignal): Promise<ResetAnswer> {
    const { id, name } = member
    try {
      const answer = await (id === this.#options.self
        ? this.#prepare(mark)
        : this.#send(id, RESET, { mark }, signal))
      if (answer !== null) return answer.ok ? answer : { ...answer, message: `${name}: ${answer.message}` }
      return RESET.answer.parse({
        ok: true,
        way: await this.#inquire(member, { about: 'factory-reset', mark }, signal),
      })
    } catch (error) {
      if (error instanceof PeerCallError) return { ok: false, message: error.message, hint: error.hint }
      const hint = 'bring it back; or run `muster node remove NAME`, and choose the reset in its boot menu'
      return { ok: false, message: `${name} does not answer`, hint }
    }
  }

  /** Release 15 sends both requests as inquiries. @until 15 */
  readonly peerCalls = [
    peerCall(
      'shutdown',
      { order: shutdownOrderSchema.nullable() },
      { isRoutine: true },
      ({ order }, _, from) => [this.#options.answerShutdown(order, from)],
    ),
    peerCall('factory-reset', { mark: resetMarkSchema.nullable() }, {}, async ({ mark }, _, from) => {
      const answer = await this.#answerReset(mark, from)
      if (answer.ok) return [answer.way]
      throw new PeerCallError('MUSTER_E_NO_RESET', answer.message, answer.hint)
    }),
  ]

  /** Release 15 takes both requests only as inquiries. @until 15 */
  async #inquire(member: NamedMember, question: PeerRequest, signal: AbortSignal): Promise<unknown> {
    const streams = await streamsTo(this.#network, member.id, signal)
    for await (const item of await askMember(streams, member, question, signal)) return item
    return null
  }

  /** @returns null if the member's release lacks the protocol */
  async #send<Q, A>(
    id: NodeId,
    type: RequestType<Q, A>,
    question: Q,
    signal: AbortSignal,
  ): Promise<A | null> {
    const open = viaPeer(await streamsTo(this.#network, id, signal), id)
    return await sendRequest(open, type, question, signal).catch((error: Error) => {
      if (error.name === 'UnsupportedProtocolError') return null
      throw error
    })
  }

  async #answerReset(mark: string | null, from: NodeId): Promise<ResetAnswer> {
    const { plan, log } = this.#options
    if (!mayOrder(plan(), from))
      return { ok: false, message: 'only a server may ask for this', hint: 'run the command on a server' }
    log('info', 'reset.asked', { peer: from })
    return await this.#prepare(mark)
  }

  async #prepare(mark: string | null): Promise<ResetAnswer> {
    try {
      return { ok: true, way: await this.#options.prepareReset(mark) }
    } catch (error) {
      if (error instanceof NoResetError) return { ok: false, message: error.message, hint: error.hint }
      this.#options.log('error', 'reset.failed', { message: errorText(error) })
      return { ok: false, message: 'it could not prepare the reset', hint: 'the log there says why' }
    }
  }
}
