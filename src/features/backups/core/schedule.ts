import { compareText, type NodeId } from '../../../core/base/ids.ts'
import type { BackupSchedule } from '../../../core/plan/backup.ts'

const DAY_MS = 86_400_000

/**
 * How many are kept of each. Three go back behind a change, its correction and its rollback. The name of such a
 * backup begins with its occasion.
 */
const KEPT_OF = { 'before-change': 3, 'new-volume': 1 } as const
export type Occasion = keyof typeof KEPT_OF
export const OCCASIONS = Object.keys(KEPT_OF) as Occasion[]

/** `at`: milliseconds since 1970. */
export interface BackupSeen {
  readonly id: string
  readonly at: number
  readonly isScheduled: boolean
  /** Why muster made it outside of the schedule. */
  readonly occasion?: Occasion | undefined
  /** Read back and found complete. */
  readonly isVerified: boolean
}

/** A large datastore's backup is done by then. */
export const BACKUP_TURN_MS = 5 * 60_000
/** By then every server has had a turn or two. */
export const BACKUP_LATE_MS = 6 * BACKUP_TURN_MS

export function lastDue({ everyMs, atMs }: BackupSchedule, now: number): number {
  // From 1970, so that all servers agree.
  const first = atMs % Math.min(everyMs, DAY_MS)
  return first + Math.floor((now - first) / everyMs) * everyMs
}

/** Without those from a future that only a wrong clock has seen. */
const counted = (seen: readonly BackupSeen[], now: number): BackupSeen[] =>
  seen.filter(({ isVerified, at }) => isVerified && at <= now + BACKUP_TURN_MS)

const newestOf = (seen: readonly BackupSeen[], now: number): number =>
  Math.max(...counted(seen, now).map(({ at }) => at), Number.NEGATIVE_INFINITY)

export function newestBackup(seen: readonly BackupSeen[], now: number): number | null {
  const at = newestOf(seen, now)
  return at === Number.NEGATIVE_INFINITY ? null : at
}

export function dueSince(schedule: BackupSchedule, seen: readonly BackupSeen[], now: number): number | null {
  const due = lastDue(schedule, now)
  // Manual backups count, too.
  return newestOf(seen, now) >= due ? null : due
}

/**
 * Another server begins each time; the next ones wait longer, in case it is away or fails.
 * @param since when this daemon started looking
 */
export function isOwnTurn(
  { everyMs }: BackupSchedule,
  due: number,
  since: number,
  self: NodeId,
  servers: readonly NodeId[],
  now: number,
): boolean {
  const order = [...servers].sort(compareText)
  const first = Math.floor(due / everyMs) % Math.max(1, order.length)
  const place = (order.indexOf(self) - first + order.length) % Math.max(1, order.length)
  return order.includes(self) && now - Math.max(due, since) >= place * BACKUP_TURN_MS
}

/** The backup's maker does, or the first server alive while that is away. */
export function sendsBackup(
  maker: string,
  self: string,
  servers: readonly { readonly name: string; readonly alive: boolean }[],
): boolean {
  const alive = servers.flatMap(({ name, alive }) => (alive ? [name] : [])).sort(compareText)
  return (alive.includes(maker) ? maker : alive[0]) === self
}

/**
 * Those with `keep` newer verified ones. Scheduled ones, manual ones and those of each occasion count apart, so that an
 * afternoon of changes does not push out the week's backups.
 * @param seen may list a backup once for each place that has it
 */
export function outdatedBackups(seen: readonly BackupSeen[], keep: number, now: number): string[] {
  // The last entry of an ID stays: the verified one, if any.
  const order = [...seen].sort((a, b) => Number(a.isVerified) - Number(b.isVerified))
  const each = [...new Map(order.map((one) => [one.id, one])).values()]
  const sorts = Map.groupBy(each, ({ occasion, isScheduled }) => occasion ?? isScheduled)
  return [...sorts].flatMap(([sort, alike]) => {
    const newest = counted(alike, now).sort((a, b) => b.at - a.at)
    const oldest = newest[Math.max(1, typeof sort === 'string' ? Math.min(keep, KEPT_OF[sort]) : keep) - 1]
    return oldest === undefined ? [] : alike.filter(({ at }) => at < oldest.at).map(({ id }) => id)
  })
}

/** Null if all is well, infinite if there is no backup. */
export function overdueMs(
  schedule: BackupSchedule,
  seen: readonly BackupSeen[],
  since: number,
  now: number,
): number | null {
  // The last one after which every server has had its turn: a later one must not hide that it was missed.
  const due = lastDue(schedule, now - BACKUP_LATE_MS)
  const newest = newestOf(seen, now)
  return newest >= due || now - since < BACKUP_LATE_MS ? null : now - newest
}

/** Older daemons use the same text. */
export const ONLY_SERVERS = 'only servers are told: ask there'
