import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'

/** For fewer turns of the event loop. */
const PIECE_BYTES = 1024 * 1024

export async function sha256Of(path: string, signal?: AbortSignal): Promise<string> {
  const hash = createHash('sha256')
  const file = createReadStream(path, { highWaterMark: PIECE_BYTES, ...(signal && { signal }) })
  for await (const piece of file) hash.update(piece)
  return hash.digest('hex')
}
