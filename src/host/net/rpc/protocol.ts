/**
 * Inquiries: what a person asks a machine through another one, such as its logs. Each has its own stream,
 * answered in JSON frames: `begin`, items, and `end` or `error`. Older releases refuse questions that they do
 * not know.
 */
import * as z from 'zod'
import { HintedError } from '../../../core/base/hinted-error.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import { jsonCodec } from '../p2p/streams/typed-stream.ts'
import type { RequestType } from './exchange.ts'

const PROTOCOL = '/muster/inquiry/1'
/** For following a few logs, beside a support archive. */
const STREAMS_MAX = 8
export const QUESTION_BYTES_MAX = 4 * 1024
/** The longest log line, fully escaped. */
const ANSWER_BYTES_MAX = 64 * 1024
const BEGIN_MS = 10_000

/** The test pod that the asker wants on its Node, or null for none. */
export const testPodRequestSchema = z
  .object({ id: z.string().regex(/^[0-9a-f]{12}$/), image: z.string().max(512) })
  .nullable()
export type TestPodRequest = z.infer<typeof testPodRequestSchema>

/** `about` names the call. The call's handler parses the other fields. */
export const peerRequestSchema = z.looseObject({ about: z.string() })
export type PeerRequest = Readonly<z.infer<typeof peerRequestSchema>>

export const replySchema = z.discriminatedUnion('k', [
  z.object({ k: z.literal('begin') }),
  z.object({ k: z.literal('item'), item: z.unknown() }),
  z.object({ k: z.literal('end') }),
  z.object({
    k: z.literal('error'),
    code: z.string().max(64),
    message: z.string().max(1_024),
    hint: z.string().max(1_024),
  }),
])
export type PeerReply = z.infer<typeof replySchema>

export const PEER_CALLS: RequestType<PeerRequest, PeerReply> = {
  protocol: PROTOCOL,
  codec: jsonCodec({ frameBytesMax: ANSWER_BYTES_MAX }),
  question: peerRequestSchema,
  answer: replySchema,
  streamsMax: STREAMS_MAX,
  answerMs: BEGIN_MS,
}

export class PeerCallError extends HintedError {
  override readonly name = 'PeerCallError'
}

type Items = AsyncIterable<unknown> | Iterable<unknown> | Promise<Iterable<unknown>>

interface PeerCallOptions {
  /** Daemons make this call periodically, so it is not logged. */
  readonly isRoutine?: true
  /** Agents are refused, because the network token alone is enough to become an agent. */
  readonly isForServers?: true
}

export interface PeerCallHandler extends PeerCallOptions {
  readonly about: string
  readonly schema: z.ZodType
  answer(request: never, signal: AbortSignal, from: NodeId): Items
}

/** Declares a call that members can make to this machine. The response is a sequence of JSON items. */
export const peerCall = <Shape extends z.ZodRawShape>(
  about: string,
  shape: Shape,
  options: PeerCallOptions,
  answer: (request: z.infer<z.ZodObject<Shape>>, signal: AbortSignal, from: NodeId) => Items,
): PeerCallHandler => ({ ...options, about, schema: z.object(shape), answer })
