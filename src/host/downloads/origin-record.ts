/**
 * Tracks failed downloads from a file's origin URL and computes the retry backoff. A checksum mismatch that a peer
 * reports also counts as a failure, but only once per peer, so that peers cannot postpone the retry forever.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { backOffMs } from '../../core/base/back-off.ts'
import { type Millis, millis, type NodeId } from '../../core/base/ids.ts'
import type { Artefact } from '../../core/file-sources.ts'
import { type ContentError, checksumMismatch } from './errors.ts'
import { OriginError, redactedUrl } from './origin.ts'

/** The initial delay before a failed download from a URL is retried. The delay doubles after each failure. */
const RETRY_BACKOFF_MS = 60_000
const RETRY_BACKOFF_MAX_MS = 10 * 60_000
/** The upper limit for the delay that an origin can request with Retry-After. */
const RETRY_AFTER_MAX_MS = 60 * 60_000
/**
 * After receiving a corrupt file from peers, how long to wait for a report that the file was already corrupt at its
 * origin URL. Without such a report, the peers that sent the file are banned.
 */
const REPORT_TIMEOUT_MS = 5_000
const REPORT_POLL_INTERVAL_MS = 100

/** A peer's report that the origin served a file with an unexpected checksum. */
export interface WrongFileReport {
  readonly id: NodeId
  readonly actualSha256: string
}

export class OriginRecord {
  readonly #artefact: Artefact
  readonly #reports: () => readonly WrongFileReport[]
  #failures = 0
  #retryAt: Millis = millis(0)
  #wrongSha256: string | null = null
  /**
   * The peers that have reported a corrupt download from the file's URL since our own last failure. Each report delays
   * our next attempt, so only one report per peer counts.
   */
  readonly #countedReporters = new Set<NodeId>()

  constructor(artefact: Artefact, reports: () => readonly WrongFileReport[]) {
    this.#artefact = artefact
    this.#reports = reports
  }

  get retryAt(): Millis {
    return this.#retryAt
  }

  hasFailed(now: number): boolean {
    return this.#retryAt > now
  }

  wrongChecksum(now: number): string | null {
    return this.hasFailed(now) ? this.#wrongSha256 : null
  }

  /**
   * Records a failed download from the file's URL, and schedules the retry. `wrongSha256` is the actual checksum if the
   * content was corrupt. `hasOthers` says whether other machines could try the URL in the meantime.
   */
  recordFailure(error: ContentError, wrongSha256: string | null, hasOthers: boolean, now: number): void {
    this.#wrongSha256 = wrongSha256
    this.#countedReporters.clear()

    const retryAfterMs = error.cause instanceof OriginError ? error.cause.restMs : 0
    // Double the retry delay after downloading a corrupt file, so that another machine tries the URL first. That
    // machine may get an intact copy.
    this.#backOff(now, wrongSha256 !== null && hasOthers ? 2 : 1, Math.min(retryAfterMs, RETRY_AFTER_MAX_MS))
  }

  get hasNewReports(): boolean {
    return this.#newReports().length > 0
  }

  /** Backs off once for each new report from a peer. Returns the checksum error, or null if there is no new report. */
  applyNewReports(now: number): ContentError | null {
    const [firstReport, ...otherReports] = this.#newReports()
    if (firstReport === undefined) return null

    for (const { id } of [firstReport, ...otherReports]) {
      this.#countedReporters.add(id)
      // Use the normal backoff, with no minimum delay.
      this.#backOff(now, 1, 0)
    }
    return checksumMismatch(this.#artefact, redactedUrl(this.#artefact.url ?? ''), firstReport.actualSha256)
  }

  /**
   * Returns whether a peer reports that its download from the origin URL had the same wrong checksum. If so, the
   * file is corrupt at the origin, and the peers that passed it on are not at fault.
   */
  async isCorruptionConfirmed(actualSha256: string, signal: AbortSignal): Promise<boolean> {
    for (const deadline = performance.now() + REPORT_TIMEOUT_MS; performance.now() < deadline;) {
      if (this.#reports().some((report) => report.actualSha256 === actualSha256)) return true
      await sleep(REPORT_POLL_INTERVAL_MS, undefined, { signal })
    }
    return false
  }

  #newReports(): WrongFileReport[] {
    const { url, sha256 } = this.#artefact
    if (url === null || url.startsWith('file:')) return []
    return this.#reports().filter(
      ({ id, actualSha256 }) => actualSha256 !== sha256 && !this.#countedReporters.has(id),
    )
  }

  #backOff(now: number, multiplier: number, minDelayMs: number): void {
    const delayMs = Math.max(
      multiplier * backOffMs(this.#failures + 1, RETRY_BACKOFF_MS, RETRY_BACKOFF_MAX_MS),
      minDelayMs,
    )
    this.#failures += 1
    this.#retryAt = millis(Math.max(this.#retryAt, Math.round(now) + delayMs))
  }
}
