/** Decompresses multi-frame Zstandard (RFC 8878, 3.1), such as zstd:chunked. Node stops after the first frame. */
import type { Readable } from 'node:stream'
import { createZstdDecompress, type ZstdDecompress } from 'node:zlib'
import { asError } from '../../base/as-error.ts'

export async function* decompressZstdFrames(
  compressed: Readable,
): AsyncGenerator<Uint8Array, void, undefined> {
  const chunks = compressed[Symbol.asyncIterator]() as AsyncIterator<Uint8Array>
  try {
    for (let pendingBytes = await nextChunk(chunks); pendingBytes !== null; ) {
      const frame = createZstdDecompress()
      const feeding = feedFrame(frame, pendingBytes, chunks)
      yield* frame
      pendingBytes = await feeding
    }
  } finally {
    compressed.destroy()
  }
}

/** Writes chunks to the decompressor until its frame ends. Returns the bytes after the frame, or null at the end. */
async function feedFrame(
  frame: ZstdDecompress,
  firstChunk: Uint8Array,
  chunks: AsyncIterator<Uint8Array>,
): Promise<Uint8Array | null> {
  try {
    for (let chunk: Uint8Array | null = firstChunk; chunk !== null; chunk = await nextChunk(chunks)) {
      const writtenBefore = frame.bytesWritten
      await new Promise((resolve) => frame.write(chunk, resolve))
      const consumedBytes = frame.bytesWritten - writtenBefore
      if (consumedBytes < chunk.length) return chunk.subarray(consumedBytes)
    }
    frame.end()
  } catch (error) {
    frame.destroy(asError(error))
  }
  return null
}

async function nextChunk(chunks: AsyncIterator<Uint8Array>): Promise<Uint8Array | null> {
  const { value, done } = await chunks.next()
  return done === true ? null : value
}
