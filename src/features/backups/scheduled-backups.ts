/** Saves the scheduled backups, and reports when a backup is overdue. */

import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { BackupSchedule } from '../../core/plan/backup.ts'
import type { Clock } from '../../host/base/clock.ts'
import type { BackupError } from './backup-errors.ts'
import { type BackupLocations, isServer } from './backup-locations.ts'
import { backupProblems, UNSCHEDULED_PROBLEM } from './backup-problems.ts'
import {
  type BackupSummary,
  dueSince,
  isLocalBackupWindow,
  newestBackup,
  overdueMs,
} from './core/schedule.ts'
import { DAILY_SCHEDULE, type DefaultSchedule } from './default-schedule.ts'
import { backupsOfCluster, type ListedBackup, scheduleView, scheduleViewOfStored } from './list-backups.ts'
import { deleteStaleUnpacked } from './open-for-restore.ts'
import type { PeerCopies } from './peer-copies.ts'
import type { BackupSaver } from './save-backup.ts'
import type { BackupCluster, BackupOptions } from './types.ts'

/** How often a server asks the others for backups that it missed while it was offline. */
const CATCH_UP_INTERVAL_MS = 10 * 60_000
const RETRY_DELAY_MS = 5 * 60_000

interface ScheduleState {
  readonly summaries: readonly BackupSummary[]
  /** The error of this server's last scheduled backup, or null if that backup did not fail. */
  readonly failure: string | null
  readonly schedule: BackupSchedule | null
  /** True if scheduled backups are off only because the cluster was formed before they became the default. */
  readonly isUnscheduled: boolean
}

export class ScheduledBackups {
  readonly #options: BackupOptions
  readonly #locations: BackupLocations
  readonly #peers: PeerCopies
  readonly #saver: BackupSaver
  readonly #defaultSchedule: DefaultSchedule
  readonly #clock: Clock
  readonly #startedAt: number
  #wasReady = false
  #failedAt = Number.NEGATIVE_INFINITY
  /** The cached backup schedule and list of backups. Null until the first `reconcile`, and on agents. */
  #state: ScheduleState | null = null

  constructor(
    options: BackupOptions,
    locations: BackupLocations,
    peers: PeerCopies,
    saver: BackupSaver,
    defaultSchedule: DefaultSchedule,
  ) {
    this.#options = options
    this.#clock = options.clock
    this.#startedAt = options.clock.monotonic()
    this.#locations = locations
    this.#peers = peers
    this.#saver = saver
    this.#defaultSchedule = defaultSchedule
  }

  /** Deletes stale unpacked backups, makes missing copies, and saves a backup if one is due on this server. */
  async reconcile(): Promise<void> {
    const cluster = this.#options.cluster()
    if (cluster !== null) await this.#defaultSchedule.onClusterJoined(cluster.isBootstrapMember)
    // An agent has an unpacked backup too if it was demoted after it opened one.
    if (cluster !== null && !cluster.isRestoring) await deleteStaleUnpacked(this.#options)
    if (cluster === null || !isServer(cluster)) {
      this.#state = null
      return
    }

    this.#wasReady ||= cluster.isReady
    if (this.#clock.monotonic() - this.#peers.caughtUpAt >= CATCH_UP_INTERVAL_MS) await this.#peers.catchUp()
    // Retry failed uploads in the background, so that they cannot delay a scheduled backup. Skip this while a backup is
    // being saved, because saving also retries the uploads.
    if (!this.#saver.isSaving) void this.#locations.external.retryMissing(cluster)

    const { schedule, summaries } = this.#updateState(
      cluster,
      await this.#localSummaries(cluster),
      this.#state?.failure ?? null,
    )
    if (schedule === null || !cluster.isReady || this.#clock.monotonic() - this.#failedAt < RETRY_DELAY_MS) {
      return
    }
    if (dueSince(schedule, summaries, this.#clock.now()) !== null) {
      await this.#saveInLocalWindow(cluster, schedule)
    }
  }

  recordSaved(cluster: BackupCluster, backups: readonly ListedBackup[]): void {
    this.#updateState(
      cluster,
      backups.filter(({ about }) => about.cluster === cluster.id).map(scheduleView),
      null,
    )
  }

  newest(): { readonly at: number | null } | null {
    return this.#state && { at: newestBackup(this.#state.summaries, this.#clock.now()) }
  }

  problems(): HostProblem[] {
    if (this.#state === null) return []
    const { schedule, summaries, failure, isUnscheduled } = this.#state

    // Report no overdue backup if the datastore has never been ready, because there was nothing to back up.
    const isTooEarly = !this.#wasReady && summaries.length === 0
    const overdueAgeMs =
      schedule === null || isTooEarly
        ? null
        : overdueMs(schedule, summaries, this.#wallClockStartTime(), this.#clock.now())

    const missingCopies = new Map<{ readonly name: string }, ReadonlyMap<string, BackupError>>(
      this.#locations.external.missingBackups,
    )
    missingCopies.set({ name: 'this server' }, this.#peers.missingBackups)
    return [
      ...backupProblems(overdueAgeMs, failure, missingCopies),
      ...(isUnscheduled ? [UNSCHEDULED_PROBLEM] : []),
    ]
  }

  /** Saves the backup that is due, if it is this server's turn. The servers take turns in time windows. */
  async #saveInLocalWindow(cluster: BackupCluster, schedule: BackupSchedule): Promise<void> {
    // Fetch the other servers' backups first, because one of them may already have saved the backup that is due.
    await this.#peers.catchUp()
    const due = dueSince(schedule, await this.#localSummaries(cluster), this.#clock.now())
    const aliveServers = cluster.servers.filter((server) => server.alive).map(({ id }) => id)
    if (
      due === null ||
      !isLocalBackupWindow(
        schedule,
        due,
        this.#wallClockStartTime(),
        cluster.self.id,
        aliveServers,
        this.#clock.now(),
      )
    ) {
      return
    }

    try {
      await this.#saver.save()
    } catch (error) {
      this.#failedAt = this.#clock.monotonic()
      this.#options.count('backup.failed')
      this.#options.log('warn', 'backup.failed', { message: errorText(error) })
      this.#state &&= { ...this.#state, failure: errorText(error) }
    }
  }

  async #localSummaries({ id }: BackupCluster): Promise<BackupSummary[]> {
    return backupsOfCluster(id, await this.#locations.local.list()).map(scheduleViewOfStored)
  }

  #updateState(
    cluster: BackupCluster,
    summaries: readonly BackupSummary[],
    failure: string | null,
  ): ScheduleState {
    const { settings } = this.#options
    const usesDefault = settings.usesDefault && cluster.hasManagedDatastore
    const schedule = usesDefault && this.#defaultSchedule.isDaily ? DAILY_SCHEDULE : settings.schedule

    const hasQueriedPeers = Number.isFinite(this.#peers.caughtUpAt)
    // A scheduled backup without a trigger (`occasion`) is a periodic one, which shows that some server has a schedule.
    const isUnscheduled =
      usesDefault &&
      schedule === null &&
      hasQueriedPeers &&
      !summaries.some(({ isScheduled, occasion: trigger }) => isScheduled && trigger === undefined)
    this.#state = { summaries, failure, schedule, isUnscheduled }
    return this.#state
  }

  /** Returns the daemon's start time by the current wall clock, because the clock may have been wrong at boot. */
  #wallClockStartTime(): number {
    return this.#clock.now() - (this.#clock.monotonic() - this.#startedAt)
  }
}
