/** Sends and receives schema-validated messages over a stream, one message per frame. */
import type { Stream } from '@libp2p/interface'
import type * as z from 'zod'
import { decode, encode } from '../../../../core/base/codec.ts'
import { FrameError, type FrameLimits, Frames } from './frames.ts'

export interface MessageCodec extends FrameLimits {
  encode(message: unknown): Uint8Array
  decode(bytes: Uint8Array): unknown
}

const decodeText = (bytes: Uint8Array): string => new TextDecoder().decode(bytes)

export const jsonCodec = (limits: FrameLimits): MessageCodec => ({
  ...limits,
  encode: (message) => Buffer.from(JSON.stringify(message)),
  decode: (bytes) => JSON.parse(decodeText(bytes)),
})

export const cborCodec = (limits: FrameLimits): MessageCodec => ({ ...limits, encode, decode })

export const textCodec = (limits: FrameLimits): MessageCodec => ({
  ...limits,
  encode: (message) => Buffer.from(String(message)),
  decode: decodeText,
})

export class ProtocolViolation extends Error {
  override readonly name = 'ProtocolViolation'
}

export class TypedStream {
  readonly frames: Frames
  readonly #codec: MessageCodec

  constructor(stream: Stream, codec: MessageCodec) {
    this.frames = new Frames(stream, codec)
    this.#codec = codec
  }

  get stream(): Stream {
    return this.frames.stream
  }

  send(message: unknown): Promise<void> {
    return this.frames.write(this.#codec.encode(message))
  }

  async receive<T>(schema: z.ZodType<T>, signal?: AbortSignal): Promise<T> {
    const frame = await this.frames.read(signal).catch((error: Error) => {
      // A truncated frame is a connection failure, not a protocol violation by the peer.
      const isViolation = error instanceof FrameError && error.kind !== 'cut off'
      throw isViolation ? new ProtocolViolation(error.message) : error
    })

    try {
      return schema.parse(this.#codec.decode(frame))
    } catch (error) {
      throw new ProtocolViolation(String(error).slice(0, 200))
    }
  }
}

/** Waits for the peer to close the stream, as closing it here could drop unread data. Aborts it on timeout. */
export function closedByPeer(stream: Stream, timeoutMs: number): Promise<void> {
  if (stream.status !== 'open') return Promise.resolve()
  return new Promise((resolve) => {
    const timer = setTimeout(() => stream.abort(new Error('answered')), timeoutMs)
    stream.addEventListener('close', () => {
      clearTimeout(timer)
      resolve()
    })
  })
}
