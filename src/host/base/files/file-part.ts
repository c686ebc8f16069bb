/** Reads a range of bytes from a file. */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs'
import { open } from 'node:fs/promises'

/** Reads up to `maxBytes` of a file, starting at `offset`. Returns an empty buffer if the file is unreadable. */
export function readPart(path: string, offset: number, maxBytes = Number.POSITIVE_INFINITY): Buffer {
  let file: number | null = null
  try {
    file = openSync(path, 'r')
    const bytes = Buffer.alloc(Math.min(maxBytes, Math.max(0, fstatSync(file).size - offset)))
    return bytes.subarray(0, readSync(file, bytes, 0, bytes.length, offset))
  } catch {
    return Buffer.alloc(0)
  } finally {
    if (file !== null) closeSync(file)
  }
}

/** Reads up to `length` bytes of a file or block device, starting at `offset`. Throws if it is unreadable. */
export async function readRange(path: string, offset: number, length: number): Promise<Buffer> {
  await using file = await open(path, 'r')
  const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, offset)
  return buffer.subarray(0, bytesRead)
}
