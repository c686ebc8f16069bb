/** Computes checksums. */
import { createHash, type Hash } from 'node:crypto'
import { type FileHandle, open } from 'node:fs/promises'

/** Files are read in large chunks to reduce the number of event loop iterations. */
const CHUNK_BYTES = 1024 * 1024

interface HashOptions {
  /** How many bytes to read. The default is the whole file. */
  readonly bytes?: number
  readonly signal?: AbortSignal | undefined
}

/**
 * Hashes a file that has just been opened, or that was only accessed at explicit positions. All chunks share one
 * buffer, because a stream allocates about 100 MiB between garbage collections, which malloc may never return to the
 * system.
 */
export async function hashFile(
  algorithm: string,
  file: FileHandle,
  { bytes = Number.POSITIVE_INFINITY, signal }: HashOptions = {},
): Promise<Hash> {
  const hash = createHash(algorithm)
  const buffer = Buffer.allocUnsafe(CHUNK_BYTES)

  for (let remainingBytes = bytes; remainingBytes > 0;) {
    signal?.throwIfAborted()
    const { bytesRead } = await file.read(buffer, 0, Math.min(remainingBytes, CHUNK_BYTES))
    if (bytesRead === 0) break
    hash.update(buffer.subarray(0, bytesRead))
    remainingBytes -= bytesRead
  }

  return hash
}

export async function computeFileSha256(path: string, signal?: AbortSignal): Promise<string> {
  await using file = await open(path)
  return (await hashFile('sha256', file, { signal })).digest('hex')
}

export const sha256Hex = (content: Uint8Array | string): string =>
  createHash('sha256').update(content).digest('hex')
