import { closeSync, fstatSync, openSync, readSync } from 'node:fs'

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
