/** Requests a file from a peer and receives it with flow control. */
import type { NodeId } from '../../core/base/ids.ts'
import type { Streams } from '../net/p2p/streams/streams.ts'
import { ProtocolViolation, type TypedStream } from '../net/p2p/streams/typed-stream.ts'
import { startRequest, viaPeer } from '../net/rpc/exchange.ts'
import type { BlockIndex } from './blocks/block-index.ts'
import { fromBlocks } from './blocks/block-stream.ts'
import type { ByteRateLimit } from './byte-rate-limit.ts'
import { FILE_REQUEST, type FileInfo, type FileRequest } from './file-protocol.ts'

/** The initial flow control window of a file download from a peer: how many bytes the peer may send ahead. */
const WINDOW_BEGIN = 128 * 1024
const WINDOW_MIN = 64 * 1024
/** The largest flow control window of a file download. It equals the receive window of a libp2p stream. */
const WINDOW_MAX = 1024 * 1024
/** The target queueing delay that a transfer may cause for other traffic on the link, such as heartbeats. */
const QUEUE_MS = 500
/** The cap on the measured round-trip time. Even satellite links stay below it, so any excess is queueing delay. */
const ROUND_TRIP_MAX_MS = 700
export interface FileResponse extends FileInfo {
  /** The file data from the requested offset. The generator throws if the transfer is interrupted. */
  readonly pieces: AsyncGenerator<Uint8Array, void, undefined>
}

export async function getFile(
  streams: Pick<Streams, 'open'>,
  { peer, ...to }: { readonly peer: NodeId; readonly protocol: string; readonly timeoutMs: number },
  request: FileRequest,
  pace: Pick<ByteRateLimit, 'spend'>,
  signal: AbortSignal,
  known: BlockIndex | null = null,
): Promise<FileResponse> {
  const {
    response: answer,
    conversation,
    roundTripMs,
  } = await startRequest(
    viaPeer(streams, peer),
    { ...FILE_REQUEST, ...to },
    { ...request, ...(known !== null && { inBlocks: true }) },
    signal,
  )
  if (!answer.gives) {
    conversation.stream.abort(new Error('answered'))
    return { ...answer, pieces: nothing() }
  }
  const data = receiveData(conversation, new FlowWindow(roundTripMs), pace, signal)
  if (known === null || answer.inBlocks !== true) return { ...answer, pieces: data }
  return { ...answer, pieces: fromBlocks(data, known, (lacks) => conversation.send({ lacks })) }
}

async function* nothing(): AsyncGenerator<Uint8Array, void, undefined> {}

async function* receiveData(
  conversation: TypedStream,
  window: FlowWindow,
  pace: Pick<ByteRateLimit, 'spend'>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array, void, undefined> {
  const end = (): void => conversation.stream.abort(new Error('taken'))
  signal.addEventListener('abort', end)
  try {
    await conversation.send({ more: WINDOW_BEGIN })
    for (;;) {
      const piece = await conversation.frames.read(signal)
      if (piece.length === 0) return
      yield piece
      await pace.spend(piece.length)
      const more = window.took(piece.length, performance.now())
      if (more > 0) await conversation.send({ more })
    }
  } finally {
    signal.removeEventListener('abort', end)
    end()
  }
}

/**
 * Sizes the flow control window from the measured throughput, like LEDBAT (RFC 6817). A transfer can then fill a fast
 * link without building a long queue on a slow link.
 */
export class FlowWindow {
  readonly #aheadMs: number
  #size = WINDOW_BEGIN
  #allowed = WINDOW_BEGIN
  #got = 0
  /**
   * The running throughput measurement, which is used to size the flow control window. It started at the time `since`
   * with `got` bytes received, and ends when the download passes the offset `byte`.
   */
  #awaited: { readonly byte: number; readonly since: number; readonly got: number } | null = null

  constructor(roundTripMs: number) {
    // Let the sender run this many milliseconds' worth of data ahead of the receiver. The time must exceed a round
    // trip, or the sender would sit idle while it waits for each flow control update.
    this.#aheadMs = QUEUE_MS + 1.5 * Math.min(ROUND_TRIP_MAX_MS, roundTripMs)
  }

  took(bytes: number, now: number): number {
    this.#got += bytes
    if (this.#got > this.#allowed) throw new ProtocolViolation('the peer exceeded the flow control window')
    if (this.#awaited !== null && this.#got > this.#awaited.byte) this.#measure(this.#awaited, now)
    const open = this.#allowed - this.#got
    if (open > this.#size / 2) return 0
    this.#awaited ??= { byte: this.#allowed, since: now, got: this.#got }
    const more = Math.round(this.#size - open)
    this.#allowed += more
    return more
  }

  #measure({ since, got }: { readonly since: number; readonly got: number }, now: number): void {
    this.#awaited = null
    const size = ((this.#got - got) / Math.max(1, now - since)) * this.#aheadMs
    this.#size = Math.max(WINDOW_MIN, Math.min(WINDOW_MAX, 2 * this.#size, size))
  }
}
