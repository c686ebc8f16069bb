/** Serves files to other machines, including files that are still being downloaded. */
import { type FileHandle, open } from 'node:fs/promises'
import type { Stream } from '@libp2p/interface'
import type { NodeId } from '../../core/base/ids.ts'
import { ARTEFACT_BYTES_MAX, DOWNLOADERS_PER_PEER_MAX } from '../../core/file-sources.ts'
import { asError } from '../base/as-error.ts'
import { KeyedRateLimits } from '../base/rate-limit.ts'
import type { Streams } from '../net/p2p/streams/streams.ts'
import { closedByPeer, ProtocolViolation, TypedStream } from '../net/p2p/streams/typed-stream.ts'
import { DELTA_CHUNK_BYTES, encodeDeltaChunk } from './blocks/block-stream.ts'
import { BLOCK_BYTES } from './blocks/blocks.ts'
import type { ByteRateLimit } from './byte-rate-limit.ts'
import {
  DATA_FRAME_BYTES_MAX,
  FILE_STREAMS_MAX,
  type FileInfo,
  type FileRequest,
  fileRequestSchema,
  REQUEST_CODEC,
  receiverMessageSchema,
} from './file-protocol.ts'

/** How long to wait for the request after a peer opens a stream. */
const REQUEST_TIMEOUT_MS = 10_000
/** The request rate limit per peer. A normal peer polls at most twice per second for each of two files. */
const REQUESTS_PER_SECOND = 20
const REQUESTS_BURST = 100
const READ_CHUNK_BYTES = 256 * 1024
/** How long to wait for the peer to close a finished stream before aborting the stream. */
const CLOSE_TIMEOUT_MS = 30_000

export interface ServedFile {
  /** The file's path, or its contents. */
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
  readonly servedFile: ServedFile | null
}

export interface FileServerOptions {
  readonly protocol: string
  readonly rateLimit: ByteRateLimit
  fileStatus(request: FileRequest, peer: NodeId): Promise<FileStatus>
  mayDownload(peer: NodeId): boolean
  onProtocolViolation(peer: NodeId, reason: string): void
}

export async function serveFiles(
  streams: Pick<Streams, 'handle'>,
  options: FileServerOptions,
): Promise<void> {
  const rateLimits = new KeyedRateLimits(REQUESTS_PER_SECOND, REQUESTS_BURST)
  const receivers = new Map<string, Set<{ readonly peer: NodeId }>>()

  const handleRequest = async (peer: NodeId, stream: Stream): Promise<void> => {
    if (!options.mayDownload(peer)) throw new Error('not a member')
    if (!rateLimits.take(peer, performance.now())) throw new ProtocolViolation('asks too much')

    const conversation = new TypedStream(stream, REQUEST_CODEC)
    const request = await conversation.receive(fileRequestSchema, AbortSignal.timeout(REQUEST_TIMEOUT_MS))
    const { file, from, others, inBlocks = false } = request
    const { servedFile, ...status } = await options.fileStatus(request, peer)

    const fileReceivers = receivers.get(file) ?? new Set()
    const existingIndex = [...fileReceivers].findIndex((receiver) => receiver.peer === peer)
    // `followers` counts the peers that began to download this file before the requester. `others` is the largest count
    // that the requester accepts, and `gives` tells the requester whether the data follows.
    const followers = existingIndex === -1 ? fileReceivers.size : existingIndex
    const hasCapacity = followers <= others && followers < DOWNLOADERS_PER_PEER_MAX
    const gives = servedFile !== null && from !== null && from <= servedFile.bytes && hasCapacity
    const { bytes = 0, isWhole = false } = servedFile ?? {}

    const receiver = { peer }
    if (gives) receivers.set(file, fileReceivers.add(receiver))
    try {
      await conversation.send({
        ...status,
        bytes,
        isWhole,
        followers,
        gives,
        ...(inBlocks && { inBlocks }),
      } satisfies FileInfo)
      if (gives) await sendFile(servedFile, from, { peer, conversation, options, inBlocks })
    } finally {
      fileReceivers.delete(receiver)
      if (fileReceivers.size === 0) receivers.delete(file)
    }

    await closedByPeer(stream, CLOSE_TIMEOUT_MS)
  }

  await streams.handle(options.protocol, FILE_STREAMS_MAX, (peer, stream) => {
    handleRequest(peer, stream).catch((error: unknown) => {
      const reason = asError(error)
      if (reason instanceof ProtocolViolation) options.onProtocolViolation(peer, reason.message)
      stream.abort(reason)
    })
  })
}

interface FileReceiver {
  readonly peer: NodeId
  readonly conversation: TypedStream
  readonly options: FileServerOptions
  readonly inBlocks: boolean
}

async function sendFile(
  servedFile: ServedFile,
  startOffset: number,
  { peer, conversation, options, inBlocks }: FileReceiver,
): Promise<void> {
  let creditBytes = 0
  let missingBitmap: Uint8Array | null = null
  let wake = (): void => undefined

  const readMessages = async (): Promise<void> => {
    for (;;) {
      const message = await conversation.receive(receiverMessageSchema)
      if ('lacks' in message) missingBitmap = message.lacks
      else creditBytes += message.more
      if (creditBytes > ARTEFACT_BYTES_MAX) {
        throw new ProtocolViolation('the flow control window is too large')
      }
      wake()
    }
  }

  let failure: Error | null = null
  readMessages().catch((error: unknown) => {
    failure = asError(error)
    wake()
  })

  const waitUntil = async <T>(condition: () => T | false | null): Promise<T> => {
    for (;;) {
      if (failure !== null) throw failure
      if (servedFile.isGone) throw new Error('the file is no longer available')
      if (!options.mayDownload(peer)) throw new Error('the peer is no longer a member')

      const result = condition()
      if (result !== false && result !== null) return result
      await new Promise<void>((resolve) => {
        wake = resolve
      })
    }
  }

  const send = async (data: Uint8Array): Promise<void> => {
    for (let sentBytes = 0; sentBytes < data.length;) {
      await waitUntil(() => creditBytes > 0)
      const slice = data.subarray(sentBytes, sentBytes + Math.min(DATA_FRAME_BYTES_MAX, creditBytes))
      creditBytes -= slice.length
      sentBytes += slice.length
      await options.rateLimit.spend(slice.length)
      await conversation.frames.write(slice)
    }
  }

  const unwatch = servedFile.watch(() => wake())
  let file: FileHandle | null = null

  try {
    const { source } = servedFile
    if (typeof source === 'string') file = await open(source, 'r')
    for (let offset = startOffset; ;) {
      await waitUntil(() => offset < servedFile.bytes || servedFile.isWhole)
      if (offset >= servedFile.bytes) break
      const length = Math.min(maxChunkBytes(offset, inBlocks), servedFile.bytes - offset)
      const chunk =
        typeof source === 'string'
          ? await readAt(file, offset, length)
          : source.subarray(offset, offset + length)

      missingBitmap = null
      for await (const data of inBlocks
        ? encodeDeltaChunk(chunk, () => waitUntil(() => missingBitmap))
        : [chunk]) {
        await send(data)
      }
      offset += chunk.length
    }

    await conversation.frames.write(new Uint8Array())
  } finally {
    unwatch()
    await file?.close()
  }
}

/**
 * Returns how many bytes of the file to send next. A delta transfer needs block-aligned reads, so at an unaligned
 * offset, it sends only up to the next block boundary.
 */
function maxChunkBytes(offset: number, isDeltaTransfer: boolean): number {
  if (!isDeltaTransfer) return READ_CHUNK_BYTES
  const offsetInBlock = offset % BLOCK_BYTES
  return offsetInBlock === 0 ? DELTA_CHUNK_BYTES : BLOCK_BYTES - offsetInBlock
}

async function readAt(file: FileHandle | null, offset: number, length: number): Promise<Uint8Array> {
  const result = await file?.read(Buffer.allocUnsafe(length), 0, length, offset)
  if (result === undefined || result.bytesRead === 0) {
    throw new Error('the file was truncated during the transfer')
  }
  return result.buffer.subarray(0, result.bytesRead)
}
