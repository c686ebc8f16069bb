/** Serves files to other machines, including files that are still being downloaded. */
import { type FileHandle, open } from 'node:fs/promises'
import type { Stream } from '@libp2p/interface'
import type { NodeId } from '../../core/base/ids.ts'
import { ARTEFACT_BYTES_MAX, FOLLOWERS_MAX } from '../../core/file-sources.ts'
import { asError } from '../base/as-error.ts'
import { KeyedRateLimits } from '../base/rate-limit.ts'
import type { Streams } from '../net/p2p/streams/streams.ts'
import { closedByPeer, ProtocolViolation, TypedStream } from '../net/p2p/streams/typed-stream.ts'
import { asBlocks, PIECE_BYTES } from './blocks/block-stream.ts'
import { BLOCK_BYTES } from './blocks/blocks.ts'
import type { ByteRateLimit } from './byte-rate-limit.ts'
import {
  type FileInfo,
  type FileRequest,
  questionSchema,
  REQUEST_CODEC,
  receiverMessageSchema,
  SLICE_BYTES,
  STREAMS_MAX,
} from './file-protocol.ts'

/** How long to wait for the request after a peer opens a stream. */
const REQUEST_TIMEOUT_MS = 10_000
/** The request rate limit per peer. A normal peer polls at most twice per second for each of two files. */
const REQUESTS_PER_SECOND = 20
const REQUESTS_BURST = 100
const READ_BYTES = 256 * 1024
/** How long to wait for the peer to close a finished stream before aborting the stream. */
const CLOSE_TIMEOUT_MS = 30_000

export interface ServedFile {
  readonly source: string | Uint8Array
  readonly bytes: number
  readonly isWhole: boolean
  /** Whether this machine has stopped serving the file to peers, because the file is corrupt or no longer needed. */
  readonly isGone: boolean
  watch(onChange: () => void): () => void
}

export const wholeFile = (source: ServedFile['source'], bytes: number): ServedFile => ({
  source,
  bytes,
  isWhole: true,
  isGone: false,
  watch: () => () => undefined,
})

export type FileStatus = Pick<FileInfo, 'wants' | 'asks' | 'follows' | 'failed' | 'wrong'> & {
  readonly given: ServedFile | null
}

export interface FileServerOptions {
  readonly protocol: string
  readonly pace: ByteRateLimit
  fileStatus(request: FileRequest, peer: NodeId): Promise<FileStatus>
  mayHave(peer: NodeId): boolean
  onBreach(peer: NodeId, why: string): void
}

export async function serveFiles(streams: Pick<Streams, 'handle'>, giving: FileServerOptions): Promise<void> {
  const rateLimits = new KeyedRateLimits(REQUESTS_PER_SECOND, REQUESTS_BURST)
  const receivers = new Map<string, Set<{ readonly peer: NodeId }>>()

  const answer = async (peer: NodeId, stream: Stream): Promise<void> => {
    if (!giving.mayHave(peer)) throw new Error('not a member')
    if (!rateLimits.take(peer, performance.now())) throw new ProtocolViolation('asks too much')
    const asked = new TypedStream(stream, REQUEST_CODEC)
    const request = await asked.receive(questionSchema, AbortSignal.timeout(REQUEST_TIMEOUT_MS))
    const { file, from, others, inBlocks = false } = request
    const { given, ...status } = await giving.fileStatus(request, peer)
    const all = receivers.get(file) ?? new Set()
    const before = [...all].findIndex((receiver) => receiver.peer === peer)
    const followers = before === -1 ? all.size : before
    const isFree = followers <= others && followers < FOLLOWERS_MAX
    const gives = given !== null && from !== null && from <= given.bytes && isFree
    const { bytes = 0, isWhole = false } = given ?? {}
    const receiver = { peer }
    if (gives) receivers.set(file, all.add(receiver))
    try {
      await asked.send({
        ...status,
        bytes,
        isWhole,
        followers,
        gives,
        ...(inBlocks && { inBlocks }),
      } satisfies FileInfo)
      if (gives) await sendFile(given, from, { peer, asked, giving, inBlocks })
    } finally {
      all.delete(receiver)
      if (all.size === 0) receivers.delete(file)
    }
    await closedByPeer(stream, CLOSE_TIMEOUT_MS)
  }

  await streams.handle(giving.protocol, STREAMS_MAX, (peer, stream) => {
    answer(peer, stream).catch((error: unknown) => {
      const reason = asError(error)
      if (reason instanceof ProtocolViolation) giving.onBreach(peer, reason.message)
      stream.abort(reason)
    })
  })
}

interface FileReceiver {
  readonly peer: NodeId
  readonly asked: TypedStream
  readonly giving: FileServerOptions
  readonly inBlocks: boolean
}

async function sendFile(
  given: ServedFile,
  from: number,
  { peer, asked, giving, inBlocks }: FileReceiver,
): Promise<void> {
  let allowed = 0
  let lacks: Uint8Array | null = null
  let wake = (): void => undefined

  const readMessages = async (): Promise<void> => {
    for (;;) {
      const message = await asked.receive(receiverMessageSchema)
      if ('lacks' in message) lacks = message.lacks
      else allowed += message.more
      if (allowed > ARTEFACT_BYTES_MAX) throw new ProtocolViolation('the flow control window is too large')
      wake()
    }
  }

  let failure: Error | null = null
  readMessages().catch((error: unknown) => {
    failure = asError(error)
    wake()
  })

  const until = async <T>(condition: () => T | false | null): Promise<T> => {
    for (;;) {
      if (failure !== null) throw failure
      if (given.isGone) throw new Error('the file is no longer available')
      if (!giving.mayHave(peer)) throw new Error('the peer is no longer a member')
      const found = condition()
      if (found !== false && found !== null) return found
      await new Promise<void>((resolve) => {
        wake = resolve
      })
    }
  }

  const send = async (data: Uint8Array): Promise<void> => {
    for (let sent = 0; sent < data.length; ) {
      await until(() => allowed > 0)
      const slice = data.subarray(sent, sent + Math.min(SLICE_BYTES, allowed))
      allowed -= slice.length
      sent += slice.length
      await giving.pace.spend(slice.length)
      await asked.frames.write(slice)
    }
  }

  const unwatch = given.watch(() => wake())
  let file: FileHandle | null = null
  try {
    const { source } = given
    if (typeof source === 'string') file = await open(source, 'r')
    for (let at = from; ; ) {
      await until(() => at < given.bytes || given.isWhole)
      if (at >= given.bytes) break
      // Choose how many bytes of the file to send next. A delta transfer (`inBlocks`) needs block-aligned reads, so at
      // an unaligned offset, send only up to the next block boundary.
      const most = !inBlocks
        ? READ_BYTES
        : at % BLOCK_BYTES === 0
          ? PIECE_BYTES
          : BLOCK_BYTES - (at % BLOCK_BYTES)
      const length = Math.min(most, given.bytes - at)
      const piece =
        typeof source === 'string' ? await readAt(file, at, length) : source.subarray(at, at + length)
      lacks = null
      for await (const data of inBlocks ? asBlocks(piece, () => until(() => lacks)) : [piece]) {
        await send(data)
      }
      at += piece.length
    }
    await asked.frames.write(new Uint8Array())
  } finally {
    unwatch()
    await file?.close()
  }
}

async function readAt(file: FileHandle | null, at: number, length: number): Promise<Uint8Array> {
  const read = await file?.read(Buffer.allocUnsafe(length), 0, length, at)
  if (read === undefined || read.bytesRead === 0) {
    throw new Error('the file was truncated during the transfer')
  }
  return read.buffer.subarray(0, read.bytesRead)
}
