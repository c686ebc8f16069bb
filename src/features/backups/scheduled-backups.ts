/** Makes the backups that the schedule asks for, and knows whether one is overdue. */

import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { BackupSchedule } from '../../core/plan/backup.ts'
import type { BackupError } from './backup-errors.ts'
import { type BackupPlaces, isServer } from './backup-places.ts'
import { backupProblems, UNSCHEDULED } from './backup-problems.ts'
import type { BackupCluster, BackupOptions } from './backups.ts'
import { type BackupSeen, dueSince, isOwnTurn, newestBackup, overdueMs } from './core/schedule.ts'
import { DAILY, type DefaultSchedule } from './default-schedule.ts'
import { backupsOfCluster, type ListedBackup, scheduleView, scheduleViewOfStored } from './list-backups.ts'
import { forgetOpened } from './open-for-restore.ts'
import type { PeerCopies } from './peer-copies.ts'
import type { BackupSaver } from './save-backup.ts'

/** How often a server asks the others for backups that it missed while it was offline. */
const CATCH_UP_MS = 10 * 60_000
const RETRY_MS = 5 * 60_000

interface Looked {
  readonly seen: readonly BackupSeen[]
  /** Why the last scheduled backup failed here. */
  readonly failure: string | null
  readonly schedule: BackupSchedule | null
  /** No backups are scheduled, and nobody chose that. */
  readonly isForgotten: boolean
}

export class ScheduledBackups {
  readonly #options: BackupOptions
  readonly #places: BackupPlaces
  readonly #peers: PeerCopies
  readonly #saver: BackupSaver
  readonly #defaultSchedule: DefaultSchedule
  readonly #begunAt = performance.now()
  #wasReady = false
  #failedAt = Number.NEGATIVE_INFINITY
  /** Null on a machine that keeps no backups, and before the first look. */
  #looked: Looked | null = null

  constructor(
    options: BackupOptions,
    places: BackupPlaces,
    peers: PeerCopies,
    saver: BackupSaver,
    defaultSchedule: DefaultSchedule,
  ) {
    this.#options = options
    this.#places = places
    this.#peers = peers
    this.#saver = saver
    this.#defaultSchedule = defaultSchedule
  }

  /** Tidies up, makes the copies that are missing, and saves a backup if one is due and it is this server's turn. */
  async look(): Promise<void> {
    const cluster = this.#options.cluster()
    if (cluster !== null) await this.#defaultSchedule.noteCluster(cluster.isFounder)
    if (cluster === null || !isServer(cluster)) {
      this.#looked = null
      return
    }
    this.#wasReady ||= cluster.isReady
    if (!cluster.isRestoring) await forgetOpened(this.#options.directory)
    if (performance.now() - this.#peers.caughtUpAt >= CATCH_UP_MS) await this.#peers.catchUp()
    // A backup that is being saved is copied anyway. Nobody waits: a slow upload must not delay a due backup.
    if (!this.#saver.isSaving) void this.#places.external.makeUp(cluster)
    const { schedule, seen } = this.#note(cluster, await this.#stored(cluster), this.#looked?.failure ?? null)
    if (schedule === null || !cluster.isReady || performance.now() - this.#failedAt < RETRY_MS) return
    if (dueSince(schedule, seen, Date.now()) !== null) await this.#saveInOwnTurn(cluster, schedule)
  }

  noteSaved(cluster: BackupCluster, backups: readonly ListedBackup[]): void {
    this.#note(cluster, backups.filter(({ about }) => about.cluster === cluster.id).map(scheduleView), null)
  }

  newest(): { readonly at: number | null } | null {
    return this.#looked && { at: newestBackup(this.#looked.seen, Date.now()) }
  }

  problems(): HostProblem[] {
    if (this.#looked === null) return []
    const { schedule, seen, failure, isForgotten } = this.#looked
    // A datastore that has not come up yet has problems of its own, and nothing to save.
    const isTooEarly = !this.#wasReady && seen.length === 0
    const late = schedule === null || isTooEarly ? null : overdueMs(schedule, seen, this.#since(), Date.now())
    const lacking = new Map<{ readonly name: string }, ReadonlyMap<string, BackupError>>(
      this.#places.external.lacking,
    )
    lacking.set({ name: 'this server' }, this.#peers.lacking)
    return [...backupProblems(late, failure, lacking), ...(isForgotten ? [UNSCHEDULED] : [])]
  }

  async #saveInOwnTurn(cluster: BackupCluster, schedule: BackupSchedule): Promise<void> {
    // Another server may have been faster.
    await this.#peers.catchUp()
    const due = dueSince(schedule, await this.#stored(cluster), Date.now())
    const alive = cluster.servers.filter((server) => server.alive).map(({ id }) => id)
    if (due === null || !isOwnTurn(schedule, due, this.#since(), cluster.self.id, alive, Date.now())) return
    try {
      await this.#saver.save(null, true)
    } catch (error) {
      this.#failedAt = performance.now()
      this.#options.count('backup.failed')
      this.#options.log('warn', 'backup.failed', { message: errorText(error) })
      this.#looked &&= { ...this.#looked, failure: errorText(error) }
    }
  }

  async #stored({ id }: BackupCluster): Promise<BackupSeen[]> {
    return backupsOfCluster(id, await this.#places.shelf.list()).map(scheduleViewOfStored)
  }

  #note(cluster: BackupCluster, seen: readonly BackupSeen[], failure: string | null): Looked {
    const { settings } = this.#options
    const usesDefault = settings.usesDefault && cluster.isOwnDatastore
    const schedule = usesDefault && this.#defaultSchedule.isDaily ? DAILY : settings.schedule
    const hasAsked = Number.isFinite(this.#peers.caughtUpAt)
    const isForgotten =
      usesDefault &&
      schedule === null &&
      hasAsked &&
      !seen.some(({ isScheduled, occasion }) => isScheduled && occasion === undefined)
    this.#looked = { seen, failure, schedule, isForgotten }
    return this.#looked
  }

  /** Returns the daemon's start by the current clock, which may have been wrong at boot. */
  #since(): number {
    return Date.now() - (performance.now() - this.#begunAt)
  }
}
