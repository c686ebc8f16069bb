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
  [wanted, present]: ReturnType<typeof patchBuffers>,
  signal: AbortSignal,
): Promise<boolean> {
  await using from = await open(source, SAFE_READ_FLAGS).catch(() => null)
  const found = await from?.stat({ bigint: true })
  if (from === null || !found?.isFile() || String(found.ino) !== inode) return false
  await using to = await open(copy, 'r+')
  await to.truncate(size)
  for (let at = 0; at < size; at += READ_BYTES) {
    signal.throwIfAborted()
    const length = Math.min(READ_BYTES, size - at)
    const read = await Promise.all([from.read(wanted, 0, length, at), to.read(present, 0, length, at)])
    if (read.some(({ bytesRead }) => bytesRead < length)) return false
    const writes = differences(wanted.subarray(0, length), present).map(async ([start, end]) => {
      const { bytesWritten } = await to.write(wanted, start, end - start, at + start)
      if (bytesWritten < end - start) throw new Error('the disk is full')
    })
    await Promise.all(writes)
  }
  return true
}

function differences(wanted: Buffer, present: Buffer): [start: number, end: number][] {
  const ranges: [number, number][] = []
  for (let start = 0; start < wanted.length; start += WRITE_BYTES) {
    const end = Math.min(start + WRITE_BYTES, wanted.length)
    if (wanted.compare(present, start, end, start, end) === 0) continue
    const last = ranges.at(-1)
    if (last?.[1] === start) last[1] = end
    else ranges.push([start, end])
  }
  return ranges
}
