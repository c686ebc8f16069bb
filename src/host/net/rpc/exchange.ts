/** Exchanges one request and its response over a stream. Peer calls, relays and file transfers build on this. */
import type { Connection, Stream } from '@libp2p/interface'
import type * as z from 'zod'
import type { NodeId } from '../../../core/base/ids.ts'
import { asError } from '../../base/as-error.ts'
import type { Streams } from '../p2p/streams/streams.ts'
import { type MessageCodec, TypedStream } from '../p2p/streams/typed-stream.ts'

export interface RequestType<Request, Response> {
  readonly protocol: string
  readonly codec: MessageCodec
  readonly request: z.ZodType<Request>
  readonly response: z.ZodType<Response>
  readonly streamsMax: number
  readonly timeoutMs: number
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

export async function sendRequest<Request, Response>(
  openStream: OpenStream,
  type: RequestType<Request, Response>,
  request: Request,
  abortSignal?: AbortSignal,
): Promise<Response> {
  const { response, conversation } = await startRequest(openStream, type, request, abortSignal)
  const { stream } = conversation

  // Close the stream once the response has arrived. libp2p limits open streams, so a leak would block later requests.
  await stream
    .close({ signal: AbortSignal.timeout(type.timeoutMs) })
    .catch((error) => stream.abort(asError(error)))
  return response
}

export interface StartedResponse<Response> {
  readonly response: Response
  readonly conversation: TypedStream
  readonly roundTripMs: number
}

/** Sends a request and reads the first response message. The caller reads the rest, and closes the stream. */
export async function startRequest<Request, Response>(
  openStream: OpenStream,
  { protocol, codec, response: schema, streamsMax, timeoutMs }: RequestType<Request, Response>,
  request: Request,
  abortSignal?: AbortSignal,
): Promise<StartedResponse<Response>> {
  const timeout = AbortSignal.timeout(timeoutMs)
  const signal = abortSignal === undefined ? timeout : AbortSignal.any([abortSignal, timeout])
  const stream = await openStream(protocol, streamsMax, signal)

  try {
    const conversation = new TypedStream(stream, codec)
    const sentAt = performance.now()
    await conversation.send(request)
    const response = await conversation.receive(schema, signal)
    return { response, conversation, roundTripMs: performance.now() - sentAt }
  } catch (error) {
    stream.abort(asError(error))
    throw error
  }
}

export async function respond<Request, Response>(
  stream: Stream,
  { codec, request: schema, timeoutMs }: RequestType<Request, Response>,
  handle: (request: Request) => Response | Promise<Response>,
): Promise<void> {
  const signal = AbortSignal.timeout(timeoutMs)
  try {
    const conversation = new TypedStream(stream, codec)
    await conversation.send(await handle(await conversation.receive(schema, signal)))
    await stream.close({ signal })
  } catch (error) {
    stream.abort(asError(error))
  }
}
