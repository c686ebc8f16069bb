/** A fake OS image for lab machines. A JSON header describes its behaviour at boot, and random bytes fill the rest. */
import { createHash, randomFillSync } from 'node:crypto'
import { closeSync, openSync, readSync, writeSync } from 'node:fs'
import * as z from 'zod'

const headerSchema = z.strictObject({
  os: z.literal('muster-lab'),
  version: z.string(),
  /** Machines on which its kernel fails, as if a driver were missing. */
  diesOn: z.array(z.string()),
})
export type SystemHeader = Omit<z.infer<typeof headerSchema>, 'os'>

export interface SystemImage {
  readonly path: string
  readonly version: string
  /** SHA-256, hexadecimal. */
  readonly digest: string
  readonly size: number
}

const HEADER_BYTES = 4_096
const BLOCK_BYTES = 1024 * 1024

export function makeSystem(path: string, header: SystemHeader, size = BLOCK_BYTES): SystemImage {
  const hash = createHash('sha256')
  const file = openSync(path, 'wx')
  try {
    const head = Buffer.alloc(HEADER_BYTES)
    head.write(`${JSON.stringify({ os: 'muster-lab', ...header })}\n`)
    for (let written = 0; written < size;) {
      const block = written === 0 ? head : randomFillSync(Buffer.alloc(Math.min(BLOCK_BYTES, size - written)))
      writeSync(file, block)
      hash.update(block)
      written += block.length
    }
  } finally {
    closeSync(file)
  }
  return { path, version: header.version, digest: hash.digest('hex'), size }
}

/** Reads an image's header. Returns null if the image is missing or invalid. */
export function readSystem(path: string): SystemHeader | null {
  const head = Buffer.alloc(HEADER_BYTES)
  try {
    const file = openSync(path, 'r')
    try {
      readSync(file, head)
    } finally {
      closeSync(file)
    }
    const { os: _, ...header } = headerSchema.parse(JSON.parse(head.toString().split('\n')[0] ?? ''))
    return header
  } catch {
    return null
  }
}
