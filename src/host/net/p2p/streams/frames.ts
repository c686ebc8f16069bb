/**
 * Length-prefixed frames, for all protocols but tunnel-frames.ts, whose datagrams cannot wait. Whoever is
 * faster waits.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Stream } from '@libp2p/interface'
import { type LengthPrefixedStream, lpStream } from '@libp2p/utils'
import { varint } from 'multiformats'
import { drained } from './backpressure.ts'

/** At 64 kbit/s, a frame of 64 KiB takes eight seconds. */
const STALL_MS = 30_000
/** So many bytes are a length of 2⁵⁶. */
const LENGTH_BYTES_MAX = 8
/** May still arrive after a pause (yamux.ts). */
const WINDOW_BYTES_MAX = 1024 * 1024

export interface FrameLimits {
  readonly frameBytesMax: number
  /** Then the peer has to wait. By default, a few frames. */
  readonly waitingBytesMax?: number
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
  readonly #bytes: LengthPrefixedStream<Stream>
  readonly #limits: FrameLimits
  #waiting = 0

  constructor(stream: Stream, limits: FrameLimits) {
    this.stream = stream
    this.#limits = limits
    this.#bytes = lpStream(stream, {
      maxDataLength: limits.frameBytesMax,
      maxLengthLength: LENGTH_BYTES_MAX,
      maxBufferSize: this.#most + WINDOW_BYTES_MAX,
      lengthDecoder: (bytes) => {
        // A RangeError asks for one more byte, so an endless length would be read for ever.
        if (bytes.byteLength > LENGTH_BYTES_MAX) throw new FrameError('malformed')
        return varint.decode(bytes.subarray())[0]
      },
    })
    stream.addEventListener('message', this.#came)
  }

  async read(signal?: AbortSignal): Promise<Uint8Array> {
    const frame = await this.#bytes.read(signal && { signal }).catch((error: Error) => {
      throw asFrameError(error, this.#waiting > 0)
    })
    this.#waiting -= varint.encodingLength(frame.byteLength) + frame.byteLength
    this.#resume()
    return frame.subarray()
  }

  /** The stream's window fills, and then the peer has to wait. */
  async rest(ms: number): Promise<void> {
    this.#pause()
    await sleep(ms)
    this.#resume()
  }

  async *all(): AsyncGenerator<Uint8Array, void, undefined> {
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

  /** What was not read yet is in it again. */
  unwrap(): Stream {
    this.stream.removeEventListener('message', this.#came)
    return this.#bytes.unwrap()
  }

  get #least(): number {
    return this.#limits.frameBytesMax + LENGTH_BYTES_MAX
  }

  get #most(): number {
    return Math.max(this.#limits.waitingBytesMax ?? 0, 2 * this.#least)
  }

  readonly #came = ({ data }: { readonly data: { readonly byteLength: number } }): void => {
    this.#waiting += data.byteLength
    if (this.#waiting > this.#most) this.#pause()
  }

  #pause(): void {
    if (this.stream.status === 'open' && this.stream.readStatus === 'readable') this.stream.pause()
  }

  /** The rest of a frame has to arrive, or nobody would ever read it. */
  #resume(): void {
    const { status, readStatus } = this.stream
    if (this.#waiting < this.#least && status === 'open' && readStatus === 'paused') this.stream.resume()
  }
}

export async function writeFrame(stream: Stream, bytes: Uint8Array, stallMs = STALL_MS): Promise<void> {
  const prefix = varint.encodeTo(bytes.length, new Uint8Array(varint.encodingLength(bytes.length)))
  if (!stream.send(Buffer.concat([prefix, bytes]))) await drained(stream, stallMs)
}

function asFrameError(error: Error, isBegun: boolean): Error {
  if (error.name === 'InvalidDataLengthError') return new FrameError('oversized')
  if (error.name === 'UnexpectedEOFError' && isBegun) return new FrameError('cut off')
  const isMalformed = ['InvalidDataLengthLengthError', 'InvalidMessageLengthError'].includes(error.name)
  return isMalformed ? new FrameError('malformed') : error
}
