/** Requests a file from a peer and receives it with flow control. */
import type { NodeId } from '../../core/base/ids.ts'
import type { Streams } from '../net/p2p/streams/streams.ts'
import { ProtocolViolation, type TypedStream } from '../net/p2p/streams/typed-stream.ts'
import { startRequest, viaPeer } from '../net/rpc/exchange.ts'
import type { BlockIndex } from './blocks/block-index.ts'
import { decodeDeltaTransfer } from './blocks/block-stream.ts'
import type { ByteRateLimit } from './byte-rate-limit.ts'
import { FILE_REQUEST, type FileInfo, type FileRequest } from './file-protocol.ts'

/** The initial flow control window of a file download from a peer: how many bytes the peer may send ahead. */
const WINDOW_INITIAL_BYTES = 128 * 1024
const WINDOW_MIN_BYTES = 64 * 1024
/** The largest flow control window of a file download. It equals the receive window of a libp2p stream. */
const WINDOW_MAX_BYTES = 1024 * 1024
/** The target queueing delay that a transfer may cause for other traffic on the link, such as heartbeats. */
const TARGET_QUEUE_DELAY_MS = 500
/** The cap on the measured round-trip time. Even satellite links stay below it, so any excess is queueing delay. */
const ROUND_TRIP_MAX_MS = 700

export interface FileResponse extends FileInfo {
  /** The file data from the requested offset. The generator throws if the transfer is interrupted. */
  readonly chunks: AsyncGenerator<Uint8Array, void, undefined>
}

export async function getFile(
  streams: Pick<Streams, 'open'>,
  { peer, ...target }: { readonly peer: NodeId; readonly protocol: string; readonly timeoutMs: number },
  request: FileRequest,
  rateLimit: Pick<ByteRateLimit, 'spend'>,
  signal: AbortSignal,
  localBlocks: BlockIndex | null = null,
): Promise<FileResponse> {
  const {
    response: answer,
    conversation,
    roundTripMs,
  } = await startRequest(
    viaPeer(streams, peer),
    { ...FILE_REQUEST, ...target },
    { ...request, ...(localBlocks !== null && { inBlocks: true }) },
    signal,
  )

  if (!answer.gives) {
    conversation.stream.abort(new Error('answered'))
    return { ...answer, chunks: emptyStream() }
  }

  const data = receiveData(conversation, new FlowWindow(roundTripMs), rateLimit, signal)
  if (localBlocks === null || answer.inBlocks !== true) return { ...answer, chunks: data }
  return {
    ...answer,
    chunks: decodeDeltaTransfer(data, localBlocks, (missingBitmap) =>
      conversation.send({ lacks: missingBitmap }),
    ),
  }
}

async function* emptyStream(): AsyncGenerator<Uint8Array, void, undefined> {}

async function* receiveData(
  conversation: TypedStream,
  window: FlowWindow,
  rateLimit: Pick<ByteRateLimit, 'spend'>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array, void, undefined> {
  const abortStream = (): void => conversation.stream.abort(new Error('taken'))
  signal.addEventListener('abort', abortStream)

  try {
    await conversation.send({ more: WINDOW_INITIAL_BYTES })
    for (;;) {
      const chunk = await conversation.frames.read(signal)
      if (chunk.length === 0) return
      yield chunk
      await rateLimit.spend(chunk.length)
      const newCredit = window.recordReceived(chunk.length, performance.now())
      if (newCredit > 0) await conversation.send({ more: newCredit })
    }
  } finally {
    signal.removeEventListener('abort', abortStream)
    abortStream()
  }
}

/**
 * Sizes the flow control window from the measured throughput, like LEDBAT (RFC 6817). A transfer can then fill a fast
 * link without building a long queue on a slow link.
 */
export class FlowWindow {
  readonly #windowDurationMs: number
  #windowBytes = WINDOW_INITIAL_BYTES
  #allowedBytes = WINDOW_INITIAL_BYTES
  #receivedBytes = 0
  /**
   * The running throughput measurement, which is used to size the flow control window. It started at the time `since`
   * with `got` bytes received, and ends when the download passes the offset `byte`.
   */
  #measurement: { readonly byte: number; readonly since: number; readonly got: number } | null = null

  constructor(roundTripMs: number) {
    // Let the sender run this many milliseconds' worth of data ahead of the receiver. The time must exceed a round
    // trip, or the sender would sit idle while it waits for each flow control update.
    this.#windowDurationMs = TARGET_QUEUE_DELAY_MS + 1.5 * Math.min(ROUND_TRIP_MAX_MS, roundTripMs)
  }

  /** Records received bytes, and returns how many further bytes to allow the sender, or 0 if no update is due. */
  recordReceived(bytes: number, now: number): number {
    this.#receivedBytes += bytes
    if (this.#receivedBytes > this.#allowedBytes) {
      throw new ProtocolViolation('the peer exceeded the flow control window')
    }
    if (this.#measurement !== null && this.#receivedBytes > this.#measurement.byte) {
      this.#resizeWindow(this.#measurement, now)
    }

    const remainingCredit = this.#allowedBytes - this.#receivedBytes
    if (remainingCredit > this.#windowBytes / 2) return 0

    this.#measurement ??= { byte: this.#allowedBytes, since: now, got: this.#receivedBytes }
    const newCredit = Math.round(this.#windowBytes - remainingCredit)
    this.#allowedBytes += newCredit
    return newCredit
  }

  #resizeWindow({ since, got }: { readonly since: number; readonly got: number }, now: number): void {
    this.#measurement = null
    const targetBytes = ((this.#receivedBytes - got) / Math.max(1, now - since)) * this.#windowDurationMs
    this.#windowBytes = Math.max(
      WINDOW_MIN_BYTES,
      Math.min(WINDOW_MAX_BYTES, 2 * this.#windowBytes, targetBytes),
    )
  }
}
