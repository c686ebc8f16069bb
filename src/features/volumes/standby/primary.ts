/** The primary's side of one pairing: it updates the standby's copy, and renews the lease that holds the fence open. */

import { backOffMs } from '../../../core/base/back-off.ts'
import { errorText } from '../../../core/base/error-text.ts'
import type { Clock } from '../../../host/base/clock.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import type { WriteLog } from '../../../host/base/log/log.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import {
  COPY_AGE_MAX_MS,
  COPY_INTERVAL_MS,
  END_AFTER_MS,
  LEASE_MS,
  type Pairing,
  type PrimaryReport,
  pathsOf,
  RENEW_INTERVAL_MS,
  type Renewal,
  type Tenure,
} from '../core/pairing.ts'
import type { Machine } from '../core/record.ts'
import type { CopyJob, StandbyCopies } from './copies.ts'
import type { Fence } from './fence.ts'

/** The least time between two copies, in which the app can catch up after its pause. */
const COPY_GAP_MIN_MS = 2_000
const RETRY_DELAY_MS = 1_000
/** The first retry of a copy comes early, while the previous copy is still current. Each attempt may pause the app. */
const COPY_RETRY_MIN_MS = COPY_INTERVAL_MS / 2
const COPY_RETRY_MAX_MS = 2 * 60_000
const POD_POLL_INTERVAL_MS = 500

/**
 * How far the primary has prepared for the daemon's exit. From `stopping` on, the standby is told that its copy is outdated.
 *
 *     running ──▶ stopping ──▶ flushed    the standby has every write, and may take over
 *                     └──────▶ ending     the servers are asked to end the pairing
 */
type Stage = 'running' | 'stopping' | 'flushed' | 'ending'

export interface PrimaryOptions {
  readonly clock: Clock
  readonly log: WriteLog
  readonly fence: Pick<Fence, 'permit' | 'release' | 'list'>
  readonly copies: Pick<StandbyCopies, 'send' | 'sendFinal'>
  /** Asks the standby for a lease, and returns whether it was granted. */
  renew(standby: string, renewal: Renewal): Promise<boolean>
  machines(): readonly Machine[]
  /** Makes the machine ask the servers to end the pairing. */
  wakeSync(): void
}

export class Primary {
  readonly pairing: Pairing
  readonly #options: PrimaryOptions
  readonly #renewals: ControllerLoop
  readonly #passes: ControllerLoop
  readonly #transfers = new SerialQueue()
  readonly #startedAt: number
  #isForced: boolean
  #stage: Stage = 'running'
  /** The last renewal that was granted, and for which the fence was set. */
  #lease: { readonly sentAt: number; readonly isCurrent: boolean } | null = null
  /** When the standby's copy last equalled the volumes. */
  #copiedAt: number | null = null
  #copyError: string | null = null
  #copyFailures = 0
  #leaseError: string | null = null

  constructor({ pairing, isForced }: Tenure, options: PrimaryOptions) {
    const { clock } = options
    this.pairing = pairing
    this.#options = options
    this.#isForced = isForced
    this.#startedAt = clock.monotonic()
    this.#renewals = new ControllerLoop({ reconcile: () => this.#renew(), clock })
    this.#passes = new ControllerLoop({ reconcile: () => this.#copy(), clock })
  }

  get tenure(): Tenure {
    return { pairing: this.pairing, isForced: this.#isForced }
  }

  /**
   * Whether the standby has stopped granting leases, so that only the end of the pairing keeps the pods running. A
   * pairing that has never had a fence stops no pod. It stays, so that the status can report why it does not work.
   */
  get wantsToEnd(): boolean {
    if (this.#stage !== 'running') return this.#stage === 'ending'
    return this.#lacksLease() && (this.#isForced || this.#hasFence())
  }

  get isFenced(): boolean {
    return this.#hasFence() && this.#sinceLeaseMs() >= LEASE_MS
  }

  report(): PrimaryReport {
    return {
      id: this.pairing.id,
      copyAgeMs:
        this.#copiedAt === null ? null : Math.round(this.#options.clock.monotonic() - this.#copiedAt),
      isProtected: this.#lease?.isCurrent === true && this.#isCurrent() && !this.#lacksLease(),
      error: (this.#lacksLease() ? this.#leaseError : this.#copyError)?.slice(0, 1_000) ?? null,
    }
  }

  /** Sends the last writes to volumes whose pods have ended. */
  flush(paths: readonly string[], signal: AbortSignal): Promise<void> {
    return this.#transfers.run(() => this.#options.copies.sendFinal(this.#copyJob(paths), signal))
  }

  /** Lets the pods run without a lease. The standby is then told that its copy is outdated, as soon as it answers. */
  force(): void {
    this.#isForced = true
    this.#renewals.wake()
  }

  /** Stops the copies, and tells the standby that its copy is outdated, so that no failover to that copy follows. */
  beginStop(): void {
    this.#stage = 'stopping'
    void this.#passes.stop()
    this.#renewals.wake()
  }

  /**
   * Waits until the system's shutdown has ended the pods, sends their last writes, and lets the standby take over. The pods
   * are not killed, because an app may still have to save what it has acknowledged.
   */
  async sendLastWrites(signal: AbortSignal): Promise<void> {
    const { clock, fence, renew } = this.#options
    const { id, standby } = this.pairing
    const paths = pathsOf(this.pairing)
    if (this.#lease === null || this.#isForced) throw new Error('the volumes have no fence')

    const tryToFlush = (): Promise<boolean> =>
      this.flush(paths, signal).then(
        () => true,
        () => false,
      )
    while (!(await tryToFlush())) await clock.sleep(POD_POLL_INTERVAL_MS, signal)

    await this.#renewals.stop()
    // A container may have started while the last renewal ended.
    await this.flush(paths, signal)
    signal.throwIfAborted()
    // A deadline that has passed closes the fence, so that no container can start and write.
    await fence.permit(id, paths, clock.monotonic() - LEASE_MS)
    const isGranted = await renew(standby.id, { id, isCurrent: true, hasFence: true, isFinal: true })
    if (!isGranted) throw new Error('the standby has refused the lease')
    this.#stage = 'flushed'
  }

  /** Makes the next sync ask the servers to end the pairing. */
  requestEnd(): void {
    this.#stage = 'ending'
    this.#options.wakeSync()
  }

  /** Resolves once no renewal can set the fence any more. A running copy is aborted. */
  async stop(): Promise<void> {
    void this.#passes.stop()
    await this.#renewals.stop()
  }

  #hasFence(): boolean {
    return this.#options.fence.list().includes(this.pairing.id)
  }

  #lacksLease(): boolean {
    return this.#sinceLeaseMs() >= END_AFTER_MS
  }

  #sinceLeaseMs(): number {
    return this.#options.clock.monotonic() - (this.#lease?.sentAt ?? this.#startedAt)
  }

  /** A failover is only safe if the fence is set, so the first renewal never calls the copy current. */
  #isCurrent(): boolean {
    if (this.#lease === null || this.#copiedAt === null || this.#isForced || this.#stage !== 'running')
      return false
    return this.#options.clock.monotonic() - this.#copiedAt <= COPY_AGE_MAX_MS
  }

  async #renew(): Promise<number> {
    const { clock, fence, renew, wakeSync } = this.#options
    const { id, standby } = this.pairing
    const sentAt = clock.monotonic()
    const isCurrent = this.#isCurrent()
    const hasFence = this.#lease !== null && !this.#isForced
    const copyAgeMs = isCurrent ? sentAt - (this.#copiedAt ?? sentAt) : undefined
    // The standby may store this renewal even if its answer is lost.
    if (!isCurrent && this.#lease !== null) this.#lease = { ...this.#lease, isCurrent }

    try {
      if (this.#isForced) await fence.release(id)
      if (!(await renew(standby.id, { id, isCurrent, hasFence, copyAgeMs })))
        throw new Error('it has refused the lease')
      if (this.#isForced) return RENEW_INTERVAL_MS

      await fence.permit(id, pathsOf(this.pairing), sentAt + LEASE_MS)
      if (this.#lease === null) this.#passes.wake()
      this.#lease = { sentAt, isCurrent }
      return RENEW_INTERVAL_MS
    } catch (error) {
      this.#leaseError = errorText(error)
      return RETRY_DELAY_MS
    } finally {
      if (this.wantsToEnd) wakeSync()
    }
  }

  async #copy(): Promise<number> {
    const { clock, copies, log } = this.#options
    if (this.#lease === null || this.#lacksLease()) return RETRY_DELAY_MS

    const { stopped } = this.#passes
    const startedAt = clock.monotonic()
    try {
      const job = this.#copyJob(pathsOf(this.pairing))
      const { takenAt, pausedMs } = await this.#transfers.run(() => copies.send(job, stopped))
      log('debug', 'volume.standby-copied', { pairing: job.pairing, pausedMs })
      this.#copiedAt = takenAt
      this.#copyError = null
      this.#copyFailures = 0
      if (this.#lease?.isCurrent === false) this.#renewals.wake()
    } catch (error) {
      const message = errorText(error)
      if (message !== this.#copyError && !stopped.aborted) log('warn', 'volume.standby-failed', { message })
      this.#copyError = message
      this.#copyFailures += 1
      return backOffMs(this.#copyFailures, COPY_RETRY_MIN_MS, COPY_RETRY_MAX_MS)
    }
    return Math.max(COPY_GAP_MIN_MS, startedAt + COPY_INTERVAL_MS - clock.monotonic())
  }

  #copyJob(paths: readonly string[]): CopyJob {
    const { id, standby, pauseMs } = this.pairing
    const to = this.#options.machines().find((machine) => machine.id === standby.id)
    if (to === undefined) throw new Error(`${standby.name} has left the cluster`)
    return { pairing: id, paths, to, pauseMs }
  }
}
