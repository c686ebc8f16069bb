/** Serves peer RPCs (protocol.ts) to other members, within limits on request rate, duration and bandwidth. */

import type { Stream } from '@libp2p/interface'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { KeyedRateLimits, RateLimit } from '../../base/rate-limit.ts'
import { closedByPeer, TypedStream } from '../p2p/streams/typed-stream.ts'
import type { PeerCallHandler, SharedHandler } from './call.ts'
import { PEER_CALLS, PeerCallError, type PeerReply, peerRequestSchema } from './protocol.ts'

/** How long the caller gets to read the end of the response and close the stream. */
const CLOSE_TIMEOUT_MS = 10_000
const REQUEST_CODEC = { ...PEER_CALLS.codec, frameBytesMax: 4 * 1024 }
const CONCURRENT_CALLS_MAX = 32
/** The request rate limit for each calling member. */
const REQUESTS_PER_SECOND = 1
const REQUESTS_BURST = 30
const REQUEST_TIMEOUT_MS = 10_000
/** The bandwidth limit for RPC responses, which keeps large log transfers from saturating the network link. */
const BYTES_PER_SECOND = 2 * 1024 * 1024
const BYTES_BURST = 8 * 1024 * 1024
/** The timeout for sending an RPC response, enough for a long log on a slow link. Following a log has no timeout. */
const RESPONSE_TIMEOUT_MS = 10 * 60_000
const WARNING_INTERVAL_MS = 60_000
const MEMBERSHIP_CHECK_INTERVAL_MS = 1_000

export interface PeerCallServerOptions {
  isMember(peer: NodeId): boolean
  isServer(peer: NodeId): boolean
  handlers(): readonly PeerCallHandler[]
  readonly log: WriteLog
  readonly responseTimeoutMs?: number
}

export interface PeerCallServer {
  handleStream(from: NodeId, stream: Stream): void
  stop(): void
}

export function servePeerCalls(options: PeerCallServerOptions): PeerCallServer {
  return new RateLimitedCallServer(options)
}

/** The public members are arrow functions, because callers pass them on as callbacks. */
class RateLimitedCallServer implements PeerCallServer {
  readonly #options: PeerCallServerOptions
  readonly #requestLimits = new KeyedRateLimits(REQUESTS_PER_SECOND, REQUESTS_BURST)
  readonly #bandwidthLimit = new RateLimit(BYTES_PER_SECOND, BYTES_BURST, performance.now())
  readonly #activeCalls = new Set<AbortController>()
  /** When each warning was last logged, by event and peer. */
  readonly #warnedAt = new Map<string, number>()

  constructor(options: PeerCallServerOptions) {
    this.#options = options
  }

  readonly handleStream = (from: NodeId, stream: Stream): void => {
    if (!this.#options.isMember(from)) {
      stream.abort(new Error('no member'))
      return
    }

    const conversation = new TypedStream(stream, REQUEST_CODEC)
    if (
      this.#activeCalls.size >= CONCURRENT_CALLS_MAX ||
      !this.#requestLimits.take(from, performance.now())
    ) {
      this.#warnThrottled(from, 'inquiry.refused')
      void refuse(conversation, BUSY_ERROR).then(() => stream.abort(new Error('too many requests')))
      return
    }
    void this.#serve(from, conversation).catch(() => undefined)
  }

  readonly stop = (): void => {
    for (const call of this.#activeCalls) call.abort()
  }

  /** Serves one call, and aborts it if the stream closes or the caller leaves the cluster. */
  async #serve(from: NodeId, conversation: TypedStream): Promise<void> {
    const { stream } = conversation
    const call = new AbortController()
    this.#activeCalls.add(call)

    stream.addEventListener('close', () => call.abort())
    const membershipCheck = setInterval(() => {
      if (!this.#options.isMember(from)) stream.abort(new Error('the caller is no longer a member'))
    }, MEMBERSHIP_CHECK_INTERVAL_MS)

    try {
      await this.#dispatch(from, conversation, call.signal)
      await waitForClose(stream)
    } catch (error) {
      if (!(error instanceof PeerCallError) && !call.signal.aborted) {
        this.#warnThrottled(from, 'inquiry.failed', { message: errorText(error) })
      }
      await refuse(conversation, error)
    } finally {
      clearInterval(membershipCheck)
      call.abort()
      this.#activeCalls.delete(call)
      stream.abort(new Error('answered'))
    }
  }

  /** Reads the request, runs its handler and streams the response. */
  async #dispatch(from: NodeId, conversation: TypedStream, signal: AbortSignal): Promise<void> {
    const { isServer, log, responseTimeoutMs = RESPONSE_TIMEOUT_MS } = this.#options
    const rawRequest = await conversation.receive(z.unknown(), AbortSignal.timeout(REQUEST_TIMEOUT_MS))
    const { handler, request } = findHandler(this.#options.handlers(), rawRequest)
    if (!handler.isRoutine) log('info', 'inquiry.answered', { peer: from, about: handler.about })

    const isEndless = request.follow === true
    const timer = isEndless
      ? undefined
      : setTimeout(() => conversation.stream.abort(new Error('took too long')), responseTimeoutMs)

    try {
      await this.#reply(conversation, { k: 'begin' })
      if (handler.isForServers && !isServer(from)) throw NOT_SERVER_ERROR

      for await (const item of await handler.run(request as never, signal, from)) {
        if (signal.aborted) return
        await this.#reply(conversation, { k: 'item', item })
      }
      await this.#reply(conversation, { k: 'end' })
    } finally {
      clearTimeout(timer)
    }
  }

  async #reply(conversation: TypedStream, message: PeerReply): Promise<void> {
    const delayMs = this.#bandwidthLimit.spend(JSON.stringify(message).length, performance.now())
    if (delayMs > 0) await new Promise((resolve) => setTimeout(resolve, delayMs))
    await conversation.send(message)
  }

  #warnThrottled(peer: NodeId, event: string, fields: Readonly<Record<string, string>> = {}): void {
    const now = performance.now()
    for (const [key, warnedAt] of this.#warnedAt) {
      if (now - warnedAt >= WARNING_INTERVAL_MS) this.#warnedAt.delete(key)
    }

    const key = `${event} ${peer}`
    if (this.#warnedAt.has(key)) return
    this.#warnedAt.set(key, now)
    this.#options.log('warn', event, { peer, ...fields })
  }
}

/** Finds the handler for an incoming peer RPC by name, and validates the request against the handler's schema. */
export function findHandler(
  handlers: readonly PeerCallHandler[],
  rawRequest: unknown,
): { handler: SharedHandler; request: Record<string, unknown> } {
  const about = peerRequestSchema.safeParse(rawRequest).data?.about
  const handler = handlers.find(
    (candidate): candidate is SharedHandler => 'about' in candidate && candidate.about === about,
  )
  const request = handler?.request.safeParse(rawRequest).data
  if (handler && request) return { handler, request: { ...request } }

  throw new PeerCallError(
    'MUSTER_E_OLDER',
    'the machine runs an older muster, which does not support this request',
    'update muster there, or run the command on that machine',
  )
}

const NOT_SERVER_ERROR = new PeerCallError(
  'MUSTER_E_NOT_SERVER',
  'the request was refused: only a server may ask another machine for this information or action',
  'run the command on a server',
)
const BUSY_ERROR = new PeerCallError(
  'MUSTER_E_BUSY',
  'the machine is already answering too many requests',
  'try again in a minute, or stop some of the running `muster logs --follow` commands',
)

async function refuse(conversation: TypedStream, error: unknown): Promise<void> {
  const { code, message, hint } = toRpcRefusal(error)
  await conversation.send({ k: 'error', code, message, hint } satisfies PeerReply).catch(() => undefined)
  await waitForClose(conversation.stream)
}

/** Waits for the RPC client to close the stream. Returns at once if the client has already closed its sending side. */
const waitForClose = async (stream: Stream): Promise<void> => {
  if (stream.remoteWriteStatus !== 'closed') await closedByPeer(stream, CLOSE_TIMEOUT_MS)
}

const toRpcRefusal = (error: unknown): Pick<PeerCallError, 'code' | 'message' | 'hint'> =>
  error instanceof PeerCallError
    ? error
    : {
        code: 'MUSTER_E_INQUIRY',
        message: 'the machine failed to handle the request',
        hint: 'run `muster logs` on that machine to see the cause',
      }
