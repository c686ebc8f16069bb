/** Downloads an artefact from its origin URL, and resumes after dropped connections. */
import { setTimeout as sleep } from 'node:timers/promises'
import { backOffMs } from '../../core/base/back-off.ts'
import { ARTEFACT_BYTES_MAX, type Artefact } from '../../core/file-sources.ts'
import { sizeMismatch } from './errors.ts'
import { OriginError, type OriginOptions, openOrigin, originContentError, redactedUrl } from './origin.ts'

/** After this many consecutive failures, this machine stops downloading so that another machine can try the URL. */
const TRIES_MAX = 4
const BACKOFF_MS = 500
/**
 * If an HTTP server's Retry-After exceeds this limit, the download attempt fails instead of pausing. Peers may be
 * streaming the file from this machine, and would treat a longer pause as a stalled transfer.
 */
const RETRY_AFTER_MAX_MS = 10_000

export async function* fetchFromOrigin(
  artefact: Artefact & { readonly url: string },
  start: number,
  options: OriginOptions,
  onSize: (size: number | null) => void,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array, void, undefined> {
  const { url, name } = artefact
  let failures = 0
  for (let at = start; ; ) {
    const begin = at
    try {
      const { size, pieces } = await openOrigin(url, at, options, signal)
      const isOther = artefact.size !== null && size !== artefact.size
      if (size !== null && (isOther || size > ARTEFACT_BYTES_MAX)) {
        throw sizeMismatch(artefact, redactedUrl(url), size)
      }
      onSize(size)
      for await (const piece of pieces) {
        signal.throwIfAborted()
        at += piece.length
        if (at > (artefact.size ?? ARTEFACT_BYTES_MAX)) throw sizeMismatch(artefact, redactedUrl(url), at)
        yield piece
      }
      return
    } catch (error) {
      if (signal.aborted || !(error instanceof OriginError)) throw error
      failures = at > begin ? 1 : failures + 1
      if (error.isFinal || failures >= TRIES_MAX || error.restMs > RETRY_AFTER_MAX_MS) {
        throw originContentError(name, url, error)
      }
      await sleep(Math.max(error.restMs, backOffMs(failures + 1, BACKOFF_MS)), undefined, { signal })
    }
  }
}
