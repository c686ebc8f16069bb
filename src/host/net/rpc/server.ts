/** Answers inquiries of other members only, within limits on time and bandwidth. */

import type { Stream } from '@libp2p/interface'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { KeyedRateLimits, RateLimit } from '../../base/rate-limit.ts'
import { closedByPeer, TypedStream } from '../p2p/streams/typed-stream.ts'
import type { PeerCallHandler } from './protocol.ts'
import {
  PEER_CALLS,
  PeerCallError,
  type PeerReply,
  peerRequestSchema,
  QUESTION_BYTES_MAX,
} from './protocol.ts'

/** For the other side to read the rest. */
const CLOSE_MS = 10_000
const QUESTION_CODEC = { ...PEER_CALLS.codec, frameBytesMax: QUESTION_BYTES_MAX }
const OPEN_MAX = 32
/** A support archive asks everybody once. */
const QUESTIONS_PER_SECOND = 1
const QUESTIONS_BURST = 30
const QUESTION_MS = 10_000
/** A day's logs take seconds, and others keep most of the bandwidth. */
const BYTES_PER_SECOND = 2 * 1024 * 1024
const BYTES_BURST = 8 * 1024 * 1024
/** For a long log over a slow line. Following has no limit. */
const ANSWER_MS = 10 * 60_000
const COMPLAINTS_MS = 60_000
const LOOK_MS = 1_000

export interface PeerCallServerOptions {
  isMember(peer: NodeId): boolean
  isServer(peer: NodeId): boolean
  handlers(): readonly PeerCallHandler[]
  readonly log: WriteLog
  readonly answerMs?: number
}

export interface PeerCallServer {
  take(from: NodeId, stream: Stream): void
  stop(): void
}

export function servePeerCalls(options: PeerCallServerOptions): PeerCallServer {
  const { isMember, isServer, log, answerMs = ANSWER_MS } = options
  const questions = new KeyedRateLimits(QUESTIONS_PER_SECOND, QUESTIONS_BURST)
  const bytes = new RateLimit(BYTES_PER_SECOND, BYTES_BURST, performance.now())
  const open = new Set<AbortController>()
  const complaints = new Map<string, number>()

  const complain = (peer: NodeId, event: string, fields: Readonly<Record<string, string>> = {}): void => {
    const now = performance.now()
    for (const [key, at] of complaints) if (now - at >= COMPLAINTS_MS) complaints.delete(key)
    const key = `${event} ${peer}`
    if (complaints.has(key)) return
    complaints.set(key, now)
    log('warn', event, { peer, ...fields })
  }

  const reply = async (asked: TypedStream, word: PeerReply): Promise<void> => {
    const waitMs = bytes.spend(JSON.stringify(word).length, performance.now())
    if (waitMs > 0) await new Promise((resolve) => setTimeout(resolve, waitMs))
    await asked.send(word)
  }

  const converse = async (from: NodeId, asked: TypedStream, ending: AbortController): Promise<void> => {
    const question = await asked.receive(z.unknown(), AbortSignal.timeout(QUESTION_MS))
    const { handler, request } = findHandler(options.handlers(), question)
    if (!handler.isRoutine) log('info', 'inquiry.answered', { peer: from, about: handler.about })
    const isEndless = request.follow === true
    const timer = isEndless
      ? undefined
      : setTimeout(() => asked.stream.abort(new Error('took too long')), answerMs)
    try {
      await reply(asked, { k: 'begin' })
      if (handler.isForServers && !isServer(from)) throw NOT_SERVER
      for await (const item of await handler.answer(request as never, ending.signal, from)) {
        if (ending.signal.aborted) return
        await reply(asked, { k: 'item', item })
      }
      await reply(asked, { k: 'end' })
    } finally {
      clearTimeout(timer)
    }
  }

  const serve = async (from: NodeId, asked: TypedStream): Promise<void> => {
    const { stream } = asked
    const ending = new AbortController()
    open.add(ending)
    const end = (): void => ending.abort()
    stream.addEventListener('close', end)
    const looking = setInterval(() => {
      if (!isMember(from)) stream.abort(new Error('no member any more'))
    }, LOOK_MS)
    try {
      await converse(from, asked, ending)
      await ended(stream)
    } catch (error) {
      if (!(error instanceof PeerCallError) && !ending.signal.aborted)
        complain(from, 'inquiry.failed', { message: errorText(error) })
      await refuse(asked, error)
    } finally {
      clearInterval(looking)
      end()
      open.delete(ending)
      stream.abort(new Error('answered'))
    }
  }

  return {
    take(from, stream) {
      if (!isMember(from)) return stream.abort(new Error('no member'))
      const asked = new TypedStream(stream, QUESTION_CODEC)
      if (open.size >= OPEN_MAX || !questions.take(from, performance.now())) {
        complain(from, 'inquiry.refused')
        return void refuse(asked, BUSY).then(() => stream.abort(new Error('too many questions')))
      }
      void serve(from, asked).catch(() => undefined)
    },
    stop: () => {
      for (const ending of open) ending.abort()
    },
  }
}

/** Finds the handler of a request, and parses the request with the handler's schema. */
export function findHandler(
  handlers: readonly PeerCallHandler[],
  given: unknown,
): { handler: PeerCallHandler; request: Record<string, unknown> } {
  const about = peerRequestSchema.safeParse(given).data?.about
  const handler = handlers.find((each) => each.about === about)
  const request = handler?.schema.safeParse(given).data
  if (handler && request) return { handler, request: { ...request } }
  throw new PeerCallError(
    'MUSTER_E_OLDER',
    'its muster is older, and cannot answer this',
    'update muster there, or run the command on that machine',
  )
}

const NOT_SERVER = new PeerCallError(
  'MUSTER_E_NOT_SERVER',
  'only a server may ask for this',
  'run the command on a server',
)
const BUSY = new PeerCallError(
  'MUSTER_E_BUSY',
  'it is already answering too many requests',
  'try again in a minute, and follow fewer logs at a time',
)

async function refuse(asked: TypedStream, error: unknown): Promise<void> {
  const { code, message, hint } = refusalOf(error)
  await asked.send({ k: 'error', code, message, hint } satisfies PeerReply).catch(() => undefined)
  await ended(asked.stream)
}

/** Members do not close their side first, so such a peer is not waited for. */
const ended = async (stream: Stream): Promise<void> => {
  if (stream.remoteWriteStatus !== 'closed') await closedByPeer(stream, CLOSE_MS)
}

const refusalOf = (error: unknown): Pick<PeerCallError, 'code' | 'message' | 'hint'> =>
  error instanceof PeerCallError
    ? error
    : { code: 'MUSTER_E_INQUIRY', message: 'it failed to answer', hint: 'the log there says why' }
