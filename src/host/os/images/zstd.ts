/** Decompresses multi-frame Zstandard (RFC 8878, 3.1), such as zstd:chunked. Node stops after the first frame. */
import type { Readable } from 'node:stream'
import { createZstdDecompress, type ZstdDecompress } from 'node:zlib'
import { asError } from '../../base/as-error.ts'

export async function* decompressZstdFrames(packed: Readable): AsyncGenerator<Uint8Array, void, undefined> {
  const chunks = packed[Symbol.asyncIterator]() as AsyncIterator<Uint8Array>
  try {
    for (let rest = await next(chunks); rest !== null; ) {
      const frame = createZstdDecompress()
      const feeding = feed(frame, rest, chunks)
      yield* frame
      rest = await feeding
    }
  } finally {
    packed.destroy()
  }
}

async function feed(
  frame: ZstdDecompress,
  first: Uint8Array,
  chunks: AsyncIterator<Uint8Array>,
): Promise<Uint8Array | null> {
  try {
    for (let chunk: Uint8Array | null = first; chunk !== null; chunk = await next(chunks)) {
      const before = frame.bytesWritten
      await new Promise((resolve) => frame.write(chunk, resolve))
      const taken = frame.bytesWritten - before
      if (taken < chunk.length) return chunk.subarray(taken)
    }
    frame.end()
  } catch (error) {
    frame.destroy(asError(error))
  }
  return null
}

async function next(chunks: AsyncIterator<Uint8Array>): Promise<Uint8Array | null> {
  const { value, done } = await chunks.next()
  return done === true ? null : value
}
