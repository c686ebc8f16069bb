/** Decides when a datastore backup is due, which server saves it, and which backups retention deletes. */
import { compareText, type NodeId } from '../../../core/base/ids.ts'
import type { BackupSchedule } from '../../../core/plan/backup.ts'

/** How many characters of a backup's ID are shown, where its name does not identify it. */
export const SHORT_ID_LENGTH = 12

const DAY_MS = 86_400_000

/**
 * How many automatic backups are retained for each type of trigger, which also prefixes the backup's name. Three
 * backups reach back past a bad change, an attempted fix and a rollback.
 */
const RETAINED_BY_TRIGGER = {
  'before-change': 3,
  'new-volume': 3,
  'after-restore': 3,
  'after-rotation': 3,
} as const
export type BackupTrigger = keyof typeof RETAINED_BY_TRIGGER
export const BACKUP_TRIGGERS = Object.keys(RETAINED_BY_TRIGGER) as BackupTrigger[]

/** What scheduling and retention need to know about a backup. `at` is in milliseconds since 1970. */
export interface BackupSummary {
  readonly id: string
  readonly at: number
  readonly isScheduled: boolean
  /** The event that triggered the backup, if muster saved it outside the schedule. */
  readonly occasion?: BackupTrigger | undefined
  /** True if the backup was read back and its checksum matched. */
  readonly isVerified: boolean
}

/**
 * How long each server gets to save a due backup before the next server tries. This is enough for a large datastore.
 */
export const BACKUP_WINDOW_MS = 5 * 60_000
/** The grace period before a scheduled backup is reported as overdue. It gives each server one or two attempts. */
export const BACKUP_OVERDUE_GRACE_MS = 6 * BACKUP_WINDOW_MS

export function lastDueTime({ everyMs, atMs }: BackupSchedule, now: number): number {
  // Align the backup schedule to the Unix epoch, so that all servers compute the same due times.
  const firstDueAt = atMs % Math.min(everyMs, DAY_MS)
  return firstDueAt + Math.floor((now - firstDueAt) / everyMs) * everyMs
}

/** Returns the verified backups, except those that a wrong clock dated in the future. */
const validBackups = (backups: readonly BackupSummary[], now: number): BackupSummary[] =>
  backups.filter(({ isVerified, at }) => isVerified && at <= now + BACKUP_WINDOW_MS)

const newestBackupTime = (backups: readonly BackupSummary[], now: number): number =>
  Math.max(...validBackups(backups, now).map(({ at }) => at), Number.NEGATIVE_INFINITY)

export function newestBackup(backups: readonly BackupSummary[], now: number): number | null {
  const at = newestBackupTime(backups, now)
  return at === Number.NEGATIVE_INFINITY ? null : at
}

/** Returns the time at which the pending scheduled backup became due, or null if none is pending. */
export function dueSince(
  schedule: BackupSchedule,
  backups: readonly BackupSummary[],
  now: number,
): number | null {
  const due = lastDueTime(schedule, now)
  // No scheduled backup is needed if any backup, even a manual one, was saved after the scheduled time.
  return newestBackupTime(backups, now) >= due ? null : due
}

/**
 * Whether this server should save the due backup now. The servers try one after another until one succeeds, and a
 * different server goes first for each backup.
 * @param startedAt the time at which this daemon started
 */
export function isLocalBackupWindow(
  { everyMs }: BackupSchedule,
  due: number,
  startedAt: number,
  self: NodeId,
  servers: readonly NodeId[],
  now: number,
): boolean {
  const sortedServers = [...servers].sort(compareText)
  const firstIndex = Math.floor(due / everyMs) % Math.max(1, sortedServers.length)
  const position =
    (sortedServers.indexOf(self) - firstIndex + sortedServers.length) % Math.max(1, sortedServers.length)
  return sortedServers.includes(self) && now - Math.max(due, startedAt) >= position * BACKUP_WINDOW_MS
}

/**
 * Whether this server is responsible for uploading a backup. Normally the server that saved the backup uploads it. If
 * that server is unreachable, the first reachable server in name order takes over.
 */
export function isBackupUploader(
  creator: string,
  self: string,
  servers: readonly { readonly name: string; readonly alive: boolean }[],
): boolean {
  const alive = servers.flatMap(({ name, alive }) => (alive ? [name] : [])).sort(compareText)
  return (alive.includes(creator) ? creator : alive[0]) === self
}

/**
 * Returns the IDs of the backups to delete, because at least `keep` newer verified backups exist. Scheduled, manual and
 * each type of event-triggered backups are counted separately, so that a series of changes does not displace the daily
 * backups.
 * @param backups may list a backup once for each location that has it
 */
export function outdatedBackups(backups: readonly BackupSummary[], keep: number, now: number): string[] {
  // Deduplicate the backups by ID, preferring verified copies. They are sorted last, as a Map keeps the last value.
  const verifiedLast = [...backups].sort((a, b) => Number(a.isVerified) - Number(b.isVerified))
  const uniqueBackups = [...new Map(verifiedLast.map((backup) => [backup.id, backup])).values()]
  const groups = Map.groupBy(uniqueBackups, ({ occasion, isScheduled }) => occasion ?? isScheduled)

  return [...groups].flatMap(([category, group]) => {
    const newest = validBackups(group, now).sort((a, b) => b.at - a.at)
    // The category is a trigger's name, or else `isScheduled`. Each category retains at least one backup.
    const oldestRetained =
      newest[
        Math.max(1, typeof category === 'string' ? Math.min(keep, RETAINED_BY_TRIGGER[category]) : keep) - 1
      ]
    return oldestRetained === undefined
      ? []
      : group.filter(({ at }) => at < oldestRetained.at).map(({ id }) => id)
  })
}

/** Returns the age of the newest backup (Infinity if there is none) if a backup is overdue, and null otherwise. */
export function overdueMs(
  schedule: BackupSchedule,
  backups: readonly BackupSummary[],
  startedAt: number,
  now: number,
): number | null {
  // Find the latest backup that should have finished by now, allowing for the grace period. A backup that became due
  // more recently cannot be overdue yet.
  const due = lastDueTime(schedule, now - BACKUP_OVERDUE_GRACE_MS)
  const newest = newestBackupTime(backups, now)
  return newest >= due || now - startedAt < BACKUP_OVERDUE_GRACE_MS ? null : now - newest
}

/** The error shown when an agent tries to list the servers' backups. */
export const ONLY_SERVERS_REASON = 'only servers are told: ask there'
