import { closeSync, fstatSync, openSync, readSync } from 'node:fs'

/** Up to `maxBytes` from `offset` on. Empty where the file cannot be read. */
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
