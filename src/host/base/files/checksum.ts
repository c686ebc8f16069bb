/** Computes SHA-256 checksums. */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'

/** Files are read in large chunks to reduce the number of event loop iterations. */
const CHUNK_BYTES = 1024 * 1024

export async function sha256Of(path: string, signal?: AbortSignal): Promise<string> {
  const hash = createHash('sha256')
  const file = createReadStream(path, { highWaterMark: CHUNK_BYTES, ...(signal && { signal }) })
  for await (const chunk of file) hash.update(chunk)
  return hash.digest('hex')
}

export const sha256Hex = (content: Uint8Array | string): string =>
  createHash('sha256').update(content).digest('hex')
