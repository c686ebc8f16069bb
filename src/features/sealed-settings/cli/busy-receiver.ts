/** Repeats the test of a webhook or a heartbeat URL while the receiver is busy, as after the HTTP status 429. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'

const ATTEMPTS_MAX = 5
const RETRY_DELAY_MAX_MS = 60_000

/** Returns how long the receiver has asked to wait, or null if the error has another cause. */
export const retryAfterOf = (error: unknown): number | null =>
  error instanceof CliError && typeof error.data.retryAfterMs === 'number' ? error.data.retryAfterMs : null

export async function retryIfBusy<T>(context: Context, attempt: () => Promise<T>): Promise<T> {
  for (let attemptCount = 1; ; attemptCount += 1) {
    try {
      return await attempt()
    } catch (error) {
      const waitMs = retryAfterOf(error)
      if (waitMs === null || waitMs > RETRY_DELAY_MAX_MS || attemptCount === ATTEMPTS_MAX) throw error
      context.printNote(`The receiver is busy. Trying again in ${Math.ceil(waitMs / 1_000)} s.`)
      await sleep(waitMs)
    }
  }
}
