/** Requests to other machines. Each type has its own protocol, so an older release refuses it at once. */
import type { Connection, Stream } from '@libp2p/interface'
import type * as z from 'zod'
import type { NodeId } from '../../../core/base/ids.ts'
import { asError } from '../../base/as-error.ts'
import { KeyedRateLimits } from '../../base/rate-limit.ts'
import type { Streams } from '../p2p/streams/streams.ts'
import { type MessageCodec, TypedStream } from '../p2p/streams/typed-stream.ts'

export interface RequestType<Question, Answer> {
  readonly protocol: string
  readonly codec: MessageCodec
  readonly question: z.ZodType<Question>
  readonly answer: z.ZodType<Answer>
  readonly streamsMax: number
  readonly answerMs: number
}

export const streamLimits = ({ streamsMax }: Pick<RequestType<unknown, unknown>, 'streamsMax'>) => ({
  maxInboundStreams: streamsMax,
  maxOutboundStreams: streamsMax,
})

export type OpenStream = (protocol: string, streamsMax: number, signal: AbortSignal) => Promise<Stream>

export const viaPeer =
  (streams: Pick<Streams, 'open'>, peer: NodeId): OpenStream =>
  (protocol, streamsMax, signal) =>
    streams.open(peer, protocol, streamsMax, signal)

export const viaConnection =
  (connection: Connection): OpenStream =>
  (protocol, maxOutboundStreams, signal) =>
    connection.newStream(protocol, { signal, maxOutboundStreams })

export async function sendRequest<Question, Answer>(
  open: OpenStream,
  kind: RequestType<Question, Answer>,
  question: Question,
  ending?: AbortSignal,
): Promise<Answer> {
  const { answer, conversation } = await startRequest(open, kind, question, ending)
  const { stream } = conversation
  // An open stream counts against the next request.
  await stream
    .close({ signal: AbortSignal.timeout(kind.answerMs) })
    .catch((error) => stream.abort(asError(error)))
  return answer
}

export interface StartedResponse<Answer> {
  readonly answer: Answer
  readonly conversation: TypedStream
  readonly roundTripMs: number
}

/** For several messages as the answer. The caller ends the stream. */
export async function startRequest<Question, Answer>(
  open: OpenStream,
  { protocol, codec, answer: schema, streamsMax, answerMs }: RequestType<Question, Answer>,
  question: Question,
  ending?: AbortSignal,
): Promise<StartedResponse<Answer>> {
  const timeout = AbortSignal.timeout(answerMs)
  const signal = ending === undefined ? timeout : AbortSignal.any([ending, timeout])
  const stream = await open(protocol, streamsMax, signal)
  try {
    const conversation = new TypedStream(stream, codec)
    const askedAt = performance.now()
    await conversation.send(question)
    const answer = await conversation.receive(schema, signal)
    return { answer, conversation, roundTripMs: performance.now() - askedAt }
  } catch (error) {
    stream.abort(asError(error))
    throw error
  }
}

export async function respond<Question, Answer>(
  stream: Stream,
  { codec, question: schema, answerMs }: RequestType<Question, Answer>,
  give: (question: Question) => Answer | Promise<Answer>,
): Promise<void> {
  const signal = AbortSignal.timeout(answerMs)
  try {
    const conversation = new TypedStream(stream, codec)
    await conversation.send(await give(await conversation.receive(schema, signal)))
    await stream.close({ signal })
  } catch (error) {
    stream.abort(asError(error))
  }
}

export interface Askers {
  isMember(id: NodeId): boolean
  /** For each member, and each type of request. */
  readonly perSecond: number
  readonly burst: number
}

export function serveMembers<Question, Answer>(
  streams: Pick<Streams, 'handle'>,
  { isMember, perSecond, burst }: Askers,
  type: RequestType<Question, Answer>,
  give: (question: Question, from: NodeId) => Answer | Promise<Answer>,
): Promise<void> {
  const requests = new KeyedRateLimits(perSecond, burst)
  return streams.handle(type.protocol, type.streamsMax, (from, stream) => {
    if (!isMember(from)) stream.abort(new Error('no member'))
    else if (!requests.take(from, performance.now())) stream.abort(new Error('too many requests'))
    else void respond(stream, type, (question) => give(question, from))
  })
}
