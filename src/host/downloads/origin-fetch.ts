/** Downloads an artefact from its origin URL, and resumes after dropped connections. */
import { setTimeout as sleep } from 'node:timers/promises'
import { backOffMs } from '../../core/base/back-off.ts'
import { ARTEFACT_BYTES_MAX, type Artefact } from '../../core/file-sources.ts'
import { sizeMismatch } from './errors.ts'
import { OriginError, type OriginOptions, openOrigin, originContentError, redactedUrl } from './origin.ts'

/** After this many consecutive failures, this machine stops downloading so that another machine can try the URL. */
const CONSECUTIVE_FAILURES_MAX = 4
const BACKOFF_MS = 500
/**
 * If an HTTP server's Retry-After exceeds this limit, the download attempt fails instead of pausing. Peers may be
 * streaming the file from this machine, and would treat a longer pause as a stalled transfer.
 */
const RETRY_AFTER_MAX_MS = 10_000

export async function* fetchFromOrigin(
  artefact: Artefact & { readonly url: string },
  startOffset: number,
  options: OriginOptions,
  onSize: (size: number | null) => void,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array, void, undefined> {
  const { url, name } = artefact
  let failures = 0

  for (let offset = startOffset; ;) {
    const attemptStartOffset = offset
    try {
      const { size, chunks } = await openOrigin(url, offset, options, signal)
      const isSizeUnexpected = artefact.size !== null && size !== artefact.size
      if (size !== null && (isSizeUnexpected || size > ARTEFACT_BYTES_MAX)) {
        throw sizeMismatch(artefact, redactedUrl(url), size)
      }
      onSize(size)

      for await (const chunk of chunks) {
        signal.throwIfAborted()
        offset += chunk.length
        if (offset > (artefact.size ?? ARTEFACT_BYTES_MAX)) {
          throw sizeMismatch(artefact, redactedUrl(url), offset)
        }
        yield chunk
      }
      return
    } catch (error) {
      if (signal.aborted || !(error instanceof OriginError)) throw error
      failures = offset > attemptStartOffset ? 1 : failures + 1
      if (error.isPermanent || failures >= CONSECUTIVE_FAILURES_MAX || error.restMs > RETRY_AFTER_MAX_MS) {
        throw originContentError(name, url, error)
      }
      await sleep(Math.max(error.restMs, backOffMs(failures + 1, BACKOFF_MS)), undefined, { signal })
    }
  }
}
