/** Saves the scheduled backups, and reports when a backup is overdue. */

import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { BackupSchedule } from '../../core/plan/backup.ts'
import type { Clock } from '../../host/base/clock.ts'
import type { BackupError } from './backup-errors.ts'
import { type BackupPlaces, isServer } from './backup-places.ts'
import { backupProblems, UNSCHEDULED } from './backup-problems.ts'
import { type BackupSeen, dueSince, isOwnWindow, newestBackup, overdueMs } from './core/schedule.ts'
import { DAILY, type DefaultSchedule } from './default-schedule.ts'
import { backupsOfCluster, type ListedBackup, scheduleView, scheduleViewOfStored } from './list-backups.ts'
import { deleteStaleUnpacked } from './open-for-restore.ts'
import type { PeerCopies } from './peer-copies.ts'
import type { BackupSaver } from './save-backup.ts'
import type { BackupCluster, BackupOptions } from './types.ts'

/** How often a server asks the others for backups that it missed while it was offline. */
const CATCH_UP_MS = 10 * 60_000
const RETRY_MS = 5 * 60_000

interface ScheduleState {
  readonly seen: readonly BackupSeen[]
  /** The error of this server's last scheduled backup, or null if that backup did not fail. */
  readonly failure: string | null
  readonly schedule: BackupSchedule | null
  /** True if scheduled backups are off only because the cluster was formed before they became the default. */
  readonly isUnscheduled: boolean
}

export class ScheduledBackups {
  readonly #options: BackupOptions
  readonly #places: BackupPlaces
  readonly #peers: PeerCopies
  readonly #saver: BackupSaver
  readonly #defaultSchedule: DefaultSchedule
  readonly #clock: Clock
  readonly #begunAt: number
  #wasReady = false
  #failedAt = Number.NEGATIVE_INFINITY
  /** The cached backup schedule and list of backups. Null until the first `reconcile`, and on agents. */
  #state: ScheduleState | null = null

  constructor(
    options: BackupOptions,
    places: BackupPlaces,
    peers: PeerCopies,
    saver: BackupSaver,
    defaultSchedule: DefaultSchedule,
  ) {
    this.#options = options
    this.#clock = options.clock
    this.#begunAt = options.clock.monotonic()
    this.#places = places
    this.#peers = peers
    this.#saver = saver
    this.#defaultSchedule = defaultSchedule
  }

  /** Deletes stale unpacked backups, makes missing copies, and saves a backup if one is due on this server. */
  async reconcile(): Promise<void> {
    const cluster = this.#options.cluster()
    if (cluster !== null) await this.#defaultSchedule.noteCluster(cluster.isFounder)
    // An agent has an unpacked backup too if it was demoted after it opened one.
    if (cluster !== null && !cluster.isRestoring) await deleteStaleUnpacked(this.#options)
    if (cluster === null || !isServer(cluster)) {
      this.#state = null
      return
    }
    this.#wasReady ||= cluster.isReady
    if (this.#clock.monotonic() - this.#peers.caughtUpAt >= CATCH_UP_MS) await this.#peers.catchUp()
    // Retry failed uploads in the background, so that they cannot delay a scheduled backup. Skip this while a backup is
    // being saved, because saving also retries the uploads.
    if (!this.#saver.isSaving) void this.#places.external.retryMissing(cluster)
    const { schedule, seen } = this.#note(cluster, await this.#stored(cluster), this.#state?.failure ?? null)
    if (schedule === null || !cluster.isReady || this.#clock.monotonic() - this.#failedAt < RETRY_MS) return
    if (dueSince(schedule, seen, this.#clock.now()) !== null) await this.#saveInOwnWindow(cluster, schedule)
  }

  noteSaved(cluster: BackupCluster, backups: readonly ListedBackup[]): void {
    this.#note(cluster, backups.filter(({ about }) => about.cluster === cluster.id).map(scheduleView), null)
  }

  newest(): { readonly at: number | null } | null {
    return this.#state && { at: newestBackup(this.#state.seen, this.#clock.now()) }
  }

  problems(): HostProblem[] {
    if (this.#state === null) return []
    const { schedule, seen, failure, isUnscheduled } = this.#state
    // Report no overdue backup if the datastore has never been ready, because there was nothing to back up.
    const isTooEarly = !this.#wasReady && seen.length === 0
    const late =
      schedule === null || isTooEarly ? null : overdueMs(schedule, seen, this.#since(), this.#clock.now())
    const lacking = new Map<{ readonly name: string }, ReadonlyMap<string, BackupError>>(
      this.#places.external.lacking,
    )
    lacking.set({ name: 'this server' }, this.#peers.lacking)
    return [...backupProblems(late, failure, lacking), ...(isUnscheduled ? [UNSCHEDULED] : [])]
  }

  async #saveInOwnWindow(cluster: BackupCluster, schedule: BackupSchedule): Promise<void> {
    // Fetch the other servers' backups first, because one of them may already have saved the backup that is due.
    await this.#peers.catchUp()
    const due = dueSince(schedule, await this.#stored(cluster), this.#clock.now())
    const alive = cluster.servers.filter((server) => server.alive).map(({ id }) => id)
    if (
      due === null ||
      !isOwnWindow(schedule, due, this.#since(), cluster.self.id, alive, this.#clock.now())
    ) {
      return
    }
    try {
      await this.#saver.save(null, true)
    } catch (error) {
      this.#failedAt = this.#clock.monotonic()
      this.#options.count('backup.failed')
      this.#options.log('warn', 'backup.failed', { message: errorText(error) })
      this.#state &&= { ...this.#state, failure: errorText(error) }
    }
  }

  async #stored({ id }: BackupCluster): Promise<BackupSeen[]> {
    return backupsOfCluster(id, await this.#places.local.list()).map(scheduleViewOfStored)
  }

  #note(cluster: BackupCluster, seen: readonly BackupSeen[], failure: string | null): ScheduleState {
    const { settings } = this.#options
    const usesDefault = settings.usesDefault && cluster.isOwnDatastore
    const schedule = usesDefault && this.#defaultSchedule.isDaily ? DAILY : settings.schedule
    const hasAsked = Number.isFinite(this.#peers.caughtUpAt)
    const isUnscheduled =
      usesDefault &&
      schedule === null &&
      hasAsked &&
      !seen.some(({ isScheduled, occasion }) => isScheduled && occasion === undefined)
    this.#state = { seen, failure, schedule, isUnscheduled }
    return this.#state
  }

  /** Returns the daemon's start time by the current wall clock, because the clock may have been wrong at boot. */
  #since(): number {
    return this.#clock.now() - (this.#clock.monotonic() - this.#begunAt)
  }
}
