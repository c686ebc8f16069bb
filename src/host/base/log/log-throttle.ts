/** Limits a repeated log message to once a minute per subject, so that a remote host cannot fill the disk. */
import { setBounded } from '../../../core/base/bounded-map.ts'

const LOG_INTERVAL_MS = 60_000
const SUBJECTS_MAX = 1_024

export class LogThrottle {
  readonly #loggedAt = new Map<string, number>()

  mayLog(subject: string, now: number): boolean {
    const lastLoggedAt = this.#loggedAt.get(subject)
    if (lastLoggedAt !== undefined && now - lastLoggedAt < LOG_INTERVAL_MS) return false
    setBounded(this.#loggedAt, subject, now, SUBJECTS_MAX)
    return true
  }
}
