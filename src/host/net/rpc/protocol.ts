/**
 * Defines the wire format that most peer calls share. Each call opens a stream, and the response is a series of JSON
 * frames: `begin`, the items, and then `end` or `error`. A release refuses calls that it does not know.
 */
import * as z from 'zod'
import { HintedError } from '../../../core/base/hinted-error.ts'
import { jsonCodec } from '../p2p/streams/typed-stream.ts'
import type { RequestType } from './exchange.ts'

/** The schema of a peer RPC request. `about` is the RPC's name, and the RPC's handler validates the other fields. */
export const peerRequestSchema = z.looseObject({ about: z.string() })
export type PeerRequest = Readonly<z.infer<typeof peerRequestSchema>>

/** One frame of a response. `k` is the kind of frame. */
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
  protocol: '/muster/inquiry/1',
  // RPC responses can carry log lines, so a frame must fit the longest line even after JSON escaping.
  codec: jsonCodec({ frameBytesMax: 64 * 1024 }),
  request: peerRequestSchema,
  response: replySchema,
  // The limit on concurrent RPCs per connection, enough to follow a few logs while collecting a support archive.
  streamsMax: 8,
  timeoutMs: 10_000,
}

export class PeerCallError extends HintedError {
  override readonly name = 'PeerCallError'
}
