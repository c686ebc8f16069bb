import type { NodeId } from '../../core/base/ids.ts'
import { startRequest, viaPeer } from '../net/p2p/streams/request-response.ts'
import type { Streams } from '../net/p2p/streams/streams.ts'
import { ProtocolViolation, type TypedStream } from '../net/p2p/streams/typed-stream.ts'
import type { BlockIndex } from './blocks/block-index.ts'
import { fromBlocks } from './blocks/block-stream.ts'
import type { ByteRateLimit } from './byte-rate-limit.ts'
import { FILE_REQUEST, type FileInfo, type FileRequest } from './file-protocol.ts'

/** Bytes in flight. The maximum is a stream's window. */
const WINDOW_BEGIN = 128 * 1024
const WINDOW_MIN = 64 * 1024
const WINDOW_MAX = 1024 * 1024
/** For all else on the line, such as heartbeats. */
const QUEUE_MS = 500
/** A satellite's; more is others' queue. */
const ROUND_TRIP_MAX_MS = 700
export interface FileResponse extends FileInfo {
  /** From the requested offset on. Throws if they break off. */
  readonly pieces: AsyncGenerator<Uint8Array, void, undefined>
}

export async function getFile(
  streams: Pick<Streams, 'open'>,
  { peer, ...to }: { readonly peer: NodeId; readonly protocol: string; readonly answerMs: number },
  question: FileRequest,
  pace: Pick<ByteRateLimit, 'spend'>,
  signal: AbortSignal,
  known: BlockIndex | null = null,
): Promise<FileResponse> {
  const { answer, conversation, roundTripMs } = await startRequest(
    viaPeer(streams, peer),
    { ...FILE_REQUEST, ...to },
    { ...question, ...(known !== null && { inBlocks: true }) },
    signal,
  )
  if (!answer.gives) {
    conversation.stream.abort(new Error('answered'))
    return { ...answer, pieces: nothing() }
  }
  const data = taken(conversation, new FlowWindow(roundTripMs), pace, signal)
  if (known === null || answer.inBlocks !== true) return { ...answer, pieces: data }
  return { ...answer, pieces: fromBlocks(data, known, (lacks) => conversation.send({ lacks })) }
}

async function* nothing(): AsyncGenerator<Uint8Array, void, undefined> {}

async function* taken(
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
 * As much in flight as arrives in a moment: that uses a fast line, and spares a slow one a long queue, like
 * LEDBAT (RFC 6817).
 */
export class FlowWindow {
  readonly #aheadMs: number
  #size = WINDOW_BEGIN
  #allowed = WINDOW_BEGIN
  #got = 0
  /** To measure the round trip of a grant. */
  #awaited: { readonly byte: number; readonly since: number; readonly got: number } | null = null

  constructor(roundTripMs: number) {
    // A grant takes effect a round trip later.
    this.#aheadMs = QUEUE_MS + 1.5 * Math.min(ROUND_TRIP_MAX_MS, roundTripMs)
  }

  took(bytes: number, now: number): number {
    this.#got += bytes
    if (this.#got > this.#allowed) throw new ProtocolViolation('it sends more than it may')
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
