/** Waits for conditions, never for fixed times. */
import { setTimeout as sleep } from 'node:timers/promises'

export interface UntilOptions {
  readonly timeoutMs?: number
  readonly everyMs?: number
  /** Lets the polling interval grow with the time waited, from `everyMs` up to this value. */
  readonly backOffToMs?: number
  /** Describes the current state for the timeout error. */
  readonly describe?: () => string | Promise<string>
  readonly signal?: AbortSignal
}

/** The timeout error of `until`. Its message names the condition and the last observed state. */
export class WaitTimeoutError extends Error {
  override readonly name = 'WaitTimeoutError'
}

/**
 * Polls until the callback returns something other than null, undefined or false. An exception counts as "not yet",
 * and is reported on timeout.
 */
export async function until<T>(
  what: string,
  poll: () => T | Promise<T>,
  options: UntilOptions = {},
): Promise<Exclude<T, null | undefined | false>> {
  const { timeoutMs = 120_000, everyMs = 100, backOffToMs = everyMs, signal } = options
  const startedAt = performance.now()
  let lastError: unknown
  for (;;) {
    signal?.throwIfAborted()
    try {
      const seen = await poll()
      if (seen !== null && seen !== undefined && seen !== false) {
        return seen as Exclude<T, null | undefined | false>
      }
      lastError = undefined
    } catch (error) {
      lastError = error
    }
    const waitedMs = performance.now() - startedAt
    if (waitedMs >= timeoutMs) break
    const pauseMs = Math.min(backOffToMs, Math.max(everyMs, waitedMs / 20))
    await sleep(pauseMs, undefined, signal === undefined ? {} : { signal })
  }
  const seen = options.describe === undefined ? '' : `\nlast seen: ${await options.describe()}`
  const cause = lastError instanceof Error ? `\nlast error: ${lastError.message}` : ''
  throw new WaitTimeoutError(`not within ${timeoutMs} ms: ${what}${cause}${seen}`)
}
