/** Scans the log of a running k3s or k0s for errors that do not make it exit, such as being rejected by the servers. */

import type { ExitCause, ExitReason } from '../../service/exit-reason.ts'
import type { Service } from '../../service/service.ts'
import { LOG_SCAN_DELAY_MS, LOG_SCAN_INTERVAL_MS } from '../../timing.ts'

/** The errors worth reporting while k3s or k0s is still running. Other errors are normal during startup. */
const REPORTED_CAUSES: ReadonlySet<ExitCause> = new Set([
  'token-refused',
  'token-mismatch',
  'node-password',
  'ca-mismatch',
  'duplicate-name',
  'clock',
  'expired-port',
  'no-space',
  'damaged',
  'unwritable',
  'removed',
  'no-etcd',
  'webhook',
])

/** Stands in for the exit status when the error comes from a process that is still running. */
export const STILL_RUNS = 'it runs'

export const isTokenError = ({ cause }: ExitReason): boolean =>
  cause === 'token-mismatch' || cause === 'token-refused'

export class OutputErrors {
  #firstReadAt: number | null = null
  #scannedAt = Number.NEGATIVE_INFINITY
  #lastReason: ExitReason | null = null

  reset(): void {
    this.#firstReadAt = null
    this.#lastReason = null
  }

  /**
   * Returns the error that the log currently shows, or null. The first scan is delayed to skip normal startup errors,
   * and calls between two scans return the previous result.
   */
  async read(service: Pick<Service, 'currentReason'>, now: number): Promise<ExitReason | null> {
    this.#firstReadAt ??= now
    if (now - this.#firstReadAt < LOG_SCAN_DELAY_MS) return null

    if (now - this.#scannedAt >= LOG_SCAN_INTERVAL_MS) {
      this.#scannedAt = now
      const reason = await service.currentReason()
      this.#lastReason = REPORTED_CAUSES.has(reason.cause) ? reason : null
    }
    return this.#lastReason
  }
}
