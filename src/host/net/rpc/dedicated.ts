/** Serves the peer RPCs that have their own libp2p protocol, and implements the keepalives of long-running calls. */

import type { Stream } from '@libp2p/interface'
import * as z from 'zod'
import type { NodeId } from '../../../core/base/ids.ts'
import { asError } from '../../base/as-error.ts'
import { KeyedRateLimits } from '../../base/rate-limit.ts'
import type { Streams } from '../p2p/streams/streams.ts'
import { closedByPeer, TypedStream } from '../p2p/streams/typed-stream.ts'
import type { DedicatedCall, DedicatedHandler } from './call.ts'
import { type OpenStream, respond } from './exchange.ts'

const KEEPALIVE = { kind: 'working' } as const
const keepaliveSchema = z.object({ kind: z.literal(KEEPALIVE.kind) })

/** Whether a call failed because the member has no handler for its protocol, for example in an older release. */
export const isUnsupportedCall = (error: unknown): boolean =>
  asError(error).name === 'UnsupportedProtocolError'

export function serveDedicated(
  streams: Streams,
  handler: DedicatedHandler,
  mayCall: (id: NodeId) => boolean,
): Promise<void> {
  const rateLimits = handler.rate && new KeyedRateLimits(handler.rate.perSecond, handler.rate.burst)
  return streams.handle(handler.protocol, handler.streamsMax, (from, stream) => {
    if (!mayCall(from)) stream.abort(new Error('not allowed'))
    else if (rateLimits?.take(from, performance.now()) === false) stream.abort(new Error('too many requests'))
    else serveStream(stream, handler, from).catch((error: unknown) => stream.abort(asError(error)))
  })
}

async function serveStream(stream: Stream, handler: DedicatedHandler, from: NodeId): Promise<void> {
  const { keepaliveMs, timeoutMs } = handler
  const cancelled = new AbortController()
  const cancel = (): void => cancelled.abort(new Error('the caller is no longer waiting'))
  stream.addEventListener('close', cancel)

  const runHandler = async (request: unknown): Promise<unknown> =>
    handler.run(request as never, cancelled.signal, from)

  if (keepaliveMs === undefined) return await respond(stream, handler, runHandler)

  const conversation = new TypedStream(stream, handler.codec)
  const request = await conversation.receive(handler.request, AbortSignal.timeout(timeoutMs))
  const keepalives = setInterval(() => conversation.send(KEEPALIVE).catch(cancel), keepaliveMs)
  await conversation.send(await runHandler(request).finally(() => clearInterval(keepalives)))
  await closedByPeer(stream, timeoutMs)
}

export async function sendLongRequest<Request, Response>(
  openStream: OpenStream,
  call: DedicatedCall<Request, Response>,
  request: Request,
  signal: AbortSignal,
): Promise<Response> {
  const timeout = new AbortController()
  const timer = setTimeout(() => timeout.abort(), call.timeoutMs)
  const combinedSignal = AbortSignal.any([signal, timeout.signal])

  let stream: Stream | null = null
  try {
    stream = await openStream(call.protocol, call.streamsMax, combinedSignal)
    const conversation = new TypedStream(stream, call.codec)
    await conversation.send(request)
    for (;;) {
      const message = await conversation.receive(z.unknown(), combinedSignal)
      if (!keepaliveSchema.safeParse(message).success) return call.response.parse(message)
      timer.refresh()
    }
  } finally {
    clearTimeout(timer)
    stream?.abort(new Error('the call is over'))
  }
}
