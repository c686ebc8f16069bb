/** Updates the copy of a large file by writing only the changed blocks, which is faster than copying it again. */
import { constants } from 'node:fs'
import { open } from 'node:fs/promises'
import type { Entry } from './tree.ts'

const READ_BYTES = 4 * 1024 ** 2
/** The files are compared in chunks of this size, and a chunk that differs is compared again block by block. */
const CHUNK_BYTES = 128 * 1024
export const BLOCK_BYTES = 4_096
/** The flags for opening a file safely, even if the app has replaced it with a symlink or a FIFO. */
export const SAFE_READ_FLAGS = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK

export const patchBuffers = () => [Buffer.allocUnsafe(READ_BYTES), Buffer.allocUnsafe(READ_BYTES)] as const

/**
 * Writes the changed blocks of `source` to `copy`. Returns false if `source` was deleted, replaced or truncated after
 * the volume was scanned.
 * @param onChange is called with each range of `copy` before that range is overwritten or cut off
 */
export async function patchFile(
  source: Buffer,
  copy: Buffer,
  { inode, size }: Entry,
  [sourceBuffer, copyBuffer]: ReturnType<typeof patchBuffers>,
  signal: AbortSignal,
  onChange?: (start: number, end: number) => void,
): Promise<boolean> {
  await using sourceFile = await open(source, SAFE_READ_FLAGS).catch(() => null)
  const stats = await sourceFile?.stat({ bigint: true })
  if (sourceFile === null || !stats?.isFile() || String(stats.ino) !== inode) return false

  await using copyFile = await open(copy, 'r+')
  const previousSize = (await copyFile.stat()).size
  if (previousSize > size) onChange?.(size, previousSize)
  await copyFile.truncate(size)
  for (let offset = 0; offset < size; offset += READ_BYTES) {
    signal.throwIfAborted()
    const length = Math.min(READ_BYTES, size - offset)
    const reads = await Promise.all([
      sourceFile.read(sourceBuffer, 0, length, offset),
      copyFile.read(copyBuffer, 0, length, offset),
    ])
    if (reads.some(({ bytesRead }) => bytesRead < length)) return false

    const writes = changedRanges(sourceBuffer.subarray(0, length), copyBuffer).map(async ([start, end]) => {
      onChange?.(offset + start, offset + end)
      const { bytesWritten } = await copyFile.write(sourceBuffer, start, end - start, offset + start)
      if (bytesWritten < end - start) throw new Error('the disk is full')
    })
    await Promise.all(writes)
  }
  return true
}

function changedRanges(sourceBuffer: Buffer, copyBuffer: Buffer): [start: number, end: number][] {
  const ranges: [number, number][] = []
  const compare = (from: number, to: number, step: number): void => {
    for (let start = from; start < to; start += step) {
      const end = Math.min(start + step, to)
      if (sourceBuffer.compare(copyBuffer, start, end, start, end) === 0) continue
      const lastRange = ranges.at(-1)
      if (step > BLOCK_BYTES) compare(start, end, BLOCK_BYTES)
      else if (lastRange?.[1] === start) lastRange[1] = end
      else ranges.push([start, end])
    }
  }
  compare(0, sourceBuffer.length, CHUNK_BYTES)
  return ranges
}
