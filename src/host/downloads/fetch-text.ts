/** Downloads a small HTTP resource into memory, with a size limit. */
import { errorText } from '../../core/base/error-text.ts'
import { readLimited } from '../base/read-limited.ts'
import { type OriginOptions, openOrigin, redactedUrl } from './origin.ts'

const TEXT_BYTES_MAX = 262_144

export const fetchText = async (url: string, options: OriginOptions, signal: AbortSignal): Promise<string> =>
  (await fetchBytes(url, options, signal, TEXT_BYTES_MAX)).toString('utf8')

export async function fetchBytes(
  url: string,
  options: OriginOptions,
  signal: AbortSignal,
  bytesMax: number,
): Promise<Buffer> {
  try {
    const { chunks } = await openOrigin(url, 0, options, signal)
    const bytes = await readLimited(chunks, bytesMax)
    if (bytes === null) throw new Error('the response is too long')
    return bytes
  } catch (error) {
    throw new Error(`${redactedUrl(url)}: ${errorText(error)}`, { cause: error })
  }
}
