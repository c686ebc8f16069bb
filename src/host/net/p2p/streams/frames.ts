/** Reads and writes length-prefixed frames with backpressure. Only tunnels use other framing (tunnel-frames.ts). */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Stream } from '@libp2p/interface'
import { type LengthPrefixedStream, lpStream } from '@libp2p/utils'
import { varint } from 'multiformats'
import { waitUntilWritable } from './backpressure.ts'

/** A write fails after this long without progress. This allows for 64 kbit/s, at which a 64 KiB frame takes 8 s. */
const STALL_TIMEOUT_MS = 30_000
/** The maximum size of the varint length prefix. Eight bytes encode lengths up to 2⁵⁶. */
const LENGTH_BYTES_MAX = 8
/** Extra buffer space, because one yamux window of data may still arrive after a stream is paused (see yamux.ts). */
const WINDOW_BYTES_MAX = 1024 * 1024

export interface FrameLimits {
  readonly frameBytesMax: number
  /** The stream is paused once this many unread bytes are buffered. The default is two frames. */
  readonly bufferedBytesMax?: number
  readonly stallMs?: number
}

export class FrameError extends Error {
  override readonly name = 'FrameError'
  readonly kind: 'oversized' | 'malformed' | 'cut off'

  constructor(kind: FrameError['kind']) {
    super(`a frame is ${kind}`)
    this.kind = kind
  }
}

export class Frames {
  readonly stream: Stream
  readonly #lengthPrefixed: LengthPrefixedStream<Stream>
  readonly #limits: FrameLimits
  #bufferedBytes = 0

  constructor(stream: Stream, limits: FrameLimits) {
    this.stream = stream
    this.#limits = limits
    this.#lengthPrefixed = lpStream(stream, {
      maxDataLength: limits.frameBytesMax,
      maxLengthLength: LENGTH_BYTES_MAX,
      maxBufferSize: this.#highWaterMark + WINDOW_BYTES_MAX,
    })
    stream.addEventListener('message', this.#onMessage)
  }

  async read(signal?: AbortSignal): Promise<Uint8Array> {
    const frame = await this.#lengthPrefixed.read(signal && { signal }).catch((error: Error) => {
      throw asFrameError(error, this.#bufferedBytes > 0)
    })
    this.#bufferedBytes -= varint.encodingLength(frame.byteLength) + frame.byteLength
    this.#resume()
    return frame.subarray()
  }

  /** Stops reading for a while, which throttles the peer once the stream's window is full. */
  async pauseFor(durationMs: number): Promise<void> {
    this.#pause()
    await sleep(durationMs)
    this.#resume()
  }

  async *readAll(): AsyncGenerator<Uint8Array, void, undefined> {
    for (;;) {
      try {
        yield await this.read()
      } catch (error) {
        if (error instanceof Error && error.name === 'UnexpectedEOFError') return
        throw error
      }
    }
  }

  async write(bytes: Uint8Array): Promise<void> {
    await writeFrame(this.stream, bytes, this.#limits.stallMs)
  }

  /** Returns the underlying stream, with any unread bytes pushed back into it. */
  unwrap(): Stream {
    this.stream.removeEventListener('message', this.#onMessage)
    return this.#lengthPrefixed.unwrap()
  }

  get #lowWaterMark(): number {
    return this.#limits.frameBytesMax + LENGTH_BYTES_MAX
  }

  get #highWaterMark(): number {
    return Math.max(this.#limits.bufferedBytesMax ?? 0, 2 * this.#lowWaterMark)
  }

  readonly #onMessage = ({ data }: { readonly data: { readonly byteLength: number } }): void => {
    this.#bufferedBytes += data.byteLength
    if (this.#bufferedBytes > this.#highWaterMark) this.#pause()
  }

  #pause(): void {
    if (this.stream.status === 'open' && this.stream.readStatus === 'readable') this.stream.pause()
  }

  /** Resumes a stream that was paused for backpressure, once the buffered data has fallen below the low-water mark. */
  #resume(): void {
    const { status, readStatus } = this.stream
    if (this.#bufferedBytes < this.#lowWaterMark && status === 'open' && readStatus === 'paused') {
      this.stream.resume()
    }
  }
}

export async function writeFrame(
  stream: Stream,
  bytes: Uint8Array,
  stallMs = STALL_TIMEOUT_MS,
): Promise<void> {
  const prefix = varint.encodeTo(bytes.length, new Uint8Array(varint.encodingLength(bytes.length)))
  if (!stream.send(Buffer.concat([prefix, bytes]))) await waitUntilWritable(stream, stallMs)
}

function asFrameError(error: Error, hasPartialFrame: boolean): Error {
  if (error.name === 'InvalidDataLengthError') return new FrameError('oversized')
  if (error.name === 'UnexpectedEOFError' && hasPartialFrame) return new FrameError('cut off')
  const isMalformed = ['InvalidDataLengthLengthError', 'InvalidMessageLengthError'].includes(error.name)
  return isMalformed ? new FrameError('malformed') : error
}
