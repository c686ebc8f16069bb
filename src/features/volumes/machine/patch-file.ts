/** Updates the copy of a large file by writing only the changed blocks, which is faster than copying it again. */
import { constants } from 'node:fs'
import { open } from 'node:fs/promises'
import type { Entry } from './tree.ts'

const READ_BYTES = 4 * 1024 ** 2
const WRITE_BYTES = 128 * 1024
/** The flags for opening a file safely, even if the app has replaced it with a symlink or a FIFO. */
const SAFE_READ_FLAGS = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK

export const patchBuffers = () => [Buffer.allocUnsafe(READ_BYTES), Buffer.allocUnsafe(READ_BYTES)] as const

/**
 * Writes the changed blocks of `source` to `copy`. Returns false if `source` was deleted, replaced or truncated after
 * the volume was scanned.
 */
export async function patchFile(
  source: Buffer,
  copy: Buffer,
  { inode, size }: Entry,
  [sourceBuffer, copyBuffer]: ReturnType<typeof patchBuffers>,
  signal: AbortSignal,
): Promise<boolean> {
  await using sourceFile = await open(source, SAFE_READ_FLAGS).catch(() => null)
  const stats = await sourceFile?.stat({ bigint: true })
  if (sourceFile === null || !stats?.isFile() || String(stats.ino) !== inode) return false

  await using copyFile = await open(copy, 'r+')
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
      const { bytesWritten } = await copyFile.write(sourceBuffer, start, end - start, offset + start)
      if (bytesWritten < end - start) throw new Error('the disk is full')
    })
    await Promise.all(writes)
  }
  return true
}

function changedRanges(sourceBuffer: Buffer, copyBuffer: Buffer): [start: number, end: number][] {
  const ranges: [number, number][] = []
  for (let start = 0; start < sourceBuffer.length; start += WRITE_BYTES) {
    const end = Math.min(start + WRITE_BYTES, sourceBuffer.length)
    if (sourceBuffer.compare(copyBuffer, start, end, start, end) === 0) continue
    const lastRange = ranges.at(-1)
    if (lastRange?.[1] === start) lastRange[1] = end
    else ranges.push([start, end])
  }
  return ranges
}
