/** Chooses which of a PersistentVolumeClaim's restic snapshots to restore, and which to prune. */
import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import { MUCH_NEWER_THRESHOLD_MS } from '../../backups/core/much-newer.ts'

/**
 * How a backup was taken. `unfit` is a possibly inconsistent copy of a running app's files. It is the fallback if a
 * consistent copy would pause the app for too long, or would not fit on the disk.
 */
export const copyKindSchema = z.enum(['consistent', 'dump', 'live', 'unfit'])
export type CopyKind = z.infer<typeof copyKindSchema>

export const snapshotIdSchema = z.string().regex(/^[0-9a-f]{64}$/)

export const snapshotSchema = z.object({
  id: snapshotIdSchema,
  /** The backup time in Unix milliseconds, by the backup server's clock. All copies of a backup have the same value. */
  at: z.number(),
  kind: copyKindSchema,
  bytes: z.number().min(0),
  /** The allocated disk space, which is less than `bytes` if files are sparse. 0.3.0 did not record it. */
  diskBytes: z.number().min(0).optional(),
  machine: z.string().max(253),
  /** The name of the PersistentVolume, which changes when a claim is deleted and recreated. */
  volume: z.string().max(253),
  cluster: z.string().max(128),
  /**
   * A sequence number that orders a PersistentVolumeClaim's backups even if clocks are wrong. It is never less than the
   * timestamp `at`. Backups from muster 0.3.0 lack this field.
   */
  serial: z.coerce.number<number>().optional(),
  /**
   * The volume's size at its previous usable backup. A much smaller new backup is flagged as possible data loss, unless
   * this value is 0. Backups from muster 0.3.0 lack this field.
   */
  baseline: z.coerce.number<number>().optional(),
  /** The ID that the backups of a pod's claims share if they were made together. A claim on its own has none. */
  moment: z.uuid().optional(),
})
export type Snapshot = Inferred<typeof snapshotSchema>

export const locatedSnapshotSchema = snapshotSchema.extend({
  /** The ID of a server that can read the snapshot. */
  server: z.string().max(128),
  store: z.enum(['server', 'folder', 'bucket']),
  /** The backup location's display name: a server name, a path or a URL. */
  place: z.string().max(4_096),
})
export type LocatedSnapshot = Inferred<typeof locatedSnapshotSchema>

export interface SnapshotQuery {
  /** Ignores backups after this time. Null means no limit. */
  readonly at: number | null
  /** Whether to accept a possibly inconsistent backup (kind `unfit`). */
  readonly live: boolean
}

/** The size of an empty directory on ext4. */
const EMPTY_BYTES = 4_096
/** The clock difference between machines that is tolerated before a backup counts as dated in the future. */
const CLOCK_SKEW_MAX_MS = 5 * 60_000

/** Whether a volume has become empty, or has shrunk by more than 90 % from a size of at least 1 MB. */
export const hasShrunk = ({ bytes, baseline = 0 }: Pick<Snapshot, 'bytes' | 'baseline'>): boolean =>
  bytes <= EMPTY_BYTES ? baseline > EMPTY_BYTES : baseline >= 1e6 && bytes < baseline / 10

export const serialOf = ({ serial, at }: Snapshot): number => serial ?? at

export const newestFirst = <T extends Snapshot>(snapshots: readonly T[]): T[] =>
  snapshots.toSorted((a, b) => serialOf(b) - serialOf(a))

/** Returns the items that pass the test, or all items if none does. */
export const preferring = <T>(items: readonly T[], test: (item: T) => boolean): readonly T[] =>
  items.some(test) ? items.filter(test) : items

/**
 * Chooses the backup to restore, which by default is the cluster's newest sound one (rule 19 of docs/protocol.md). If
 * several locations have that backup, it returns the copy that is listed first.
 * @param cluster backups from this cluster rank before all others, because a test cluster may write to the same bucket
 */
export function chooseSnapshot<T extends Snapshot>(
  backups: readonly T[],
  { at, live }: SnapshotQuery,
  cluster: string,
  now: number,
): T | null {
  const sorted = newestFirst(backups)
  const candidates: readonly T[] =
    at === null ? sorted : sorted.filter((snapshot) => snapshot.at <= at).sort((a, b) => b.at - a.at)

  const isMisdated = (snapshot: T): boolean =>
    snapshot.serial === undefined && snapshot.at > now + CLOCK_SKEW_MAX_MS

  // In order of priority, avoid backups that are from another cluster, have shrunk, are inconsistent, or are misdated.
  // A backup at exactly the requested time passes all tests except the one for consistency.
  const preferences = [
    (snapshot: T) => snapshot.at === at || snapshot.cluster === cluster,
    (snapshot: T) => snapshot.at === at || !hasShrunk(snapshot),
    (snapshot: T) => live || snapshot.kind !== 'unfit',
    (snapshot: T) => snapshot.at === at || !isMisdated(snapshot),
  ]
  return preferences.reduce((remaining, test) => preferring(remaining, test), candidates)[0] ?? null
}

/** Whether the backups were made together. */
export const isOneMoment = ([first, ...others]: readonly Snapshot[]): boolean =>
  others.every(({ moment }) => moment !== undefined && moment === first?.moment)

/** One claim of a set, with its backups. */
export interface SnapshotChoice<T extends Snapshot> {
  readonly backups: readonly T[]
  /** The backup that the claim would get on its own. */
  readonly preferred: T
  choose(backups: readonly T[]): T | null
}

/**
 * Chooses one backup for each claim of a set, from the newest moment that suits all of them. If a backup that was made
 * on its own is newer than that moment, or if there is no such moment, each claim gets its preferred backup.
 */
export function chooseSnapshotsOfSet<T extends Snapshot>(choices: readonly SnapshotChoice<T>[]): T[] {
  const preferred = choices.map((choice) => choice.preferred)
  const [moments = new Set<string>(), ...otherMoments] = choices.map(
    ({ backups }) => new Set(backups.flatMap(({ moment }) => moment ?? [])),
  )
  const common = otherMoments.reduce((remaining, own) => remaining.intersection(own), moments)

  while (common.size > 0) {
    const chosen = choices.flatMap(
      ({ backups, choose }) =>
        choose(backups.filter(({ moment }) => moment === undefined || common.has(moment))) ?? [],
    )
    if (chosen.length < choices.length || chosen.some(({ moment }) => moment === undefined)) break
    if (isOneMoment(chosen)) return chosen

    // Some claim has passed over the newest of these moments, for example because it had suddenly shrunk.
    common.delete(newestFirst(chosen)[0]?.moment ?? '')
  }
  return preferred
}

/**
 * Describes other backups that the user might want to restore instead of `chosen`. The result has `notes`, which are
 * informational, and `doubts`, which are serious enough to prevent an automatic restore.
 * @param cluster the cluster whose data is to be restored
 */
export function alternativesTo(
  chosen: Snapshot,
  backups: readonly Snapshot[],
  cluster = chosen.cluster,
): { doubts: string[]; notes: string[] } {
  const otherBackups = newestFirst(backups).filter(({ at }) => at !== chosen.at)
  const comparable = otherBackups.filter(({ kind }) => kind !== 'unfit' || kind === chosen.kind)

  const mention = (
    description: string,
    test: (snapshot: Snapshot) => boolean,
    searched = comparable,
  ): string[] => {
    const other = searched.find(test)
    if (other === undefined) return []
    const flags = `${other.kind === 'unfit' ? '--live ' : ''}--at ${new Date(other.at).toISOString().slice(0, 19)}Z`
    return [`there is ${description}, which ${flags} restores`]
  }

  const isLater = (snapshot: Snapshot): boolean => serialOf(snapshot) > serialOf(chosen)

  const isMuchNewer = (snapshot: Snapshot): boolean =>
    isLater(snapshot) && snapshot.at - chosen.at > MUCH_NEWER_THRESHOLD_MS

  const isSameCluster = (snapshot: Snapshot): boolean => snapshot.cluster === chosen.cluster
  const isLarger = ({ bytes }: Snapshot): boolean => hasShrunk({ bytes: chosen.bytes, baseline: bytes })

  return {
    doubts: [
      ...(chosen.cluster === cluster
        ? []
        : [`the backup was made by another cluster, ${chosen.cluster.slice(0, 8)}`]),
      ...mention(
        'a much newer live copy',
        (snapshot) => isSameCluster(snapshot) && isMuchNewer(snapshot) && !comparable.includes(snapshot),
        otherBackups,
      ),
      ...mention(
        'a much newer backup from another cluster',
        (snapshot) => !isSameCluster(snapshot) && isMuchNewer(snapshot),
        otherBackups,
      ),
      ...mention(
        'a newer backup that is almost empty',
        (snapshot) => isSameCluster(snapshot) && isLater(snapshot) && hasShrunk(snapshot),
      ),
      ...mention(
        'a backup dated in the future',
        (snapshot) => isSameCluster(snapshot) && isLater(snapshot) && !hasShrunk(snapshot),
      ),
      ...mention(
        'a much larger backup',
        (snapshot) => (chosen.baseline === undefined || hasShrunk(chosen)) && isLarger(snapshot),
      ),
    ],
    notes: [
      ...mention(
        'a backup of an earlier claim with the same name',
        (snapshot) => !isLater(snapshot) && snapshot.volume !== chosen.volume,
      ),
      ...mention(
        'a backup with a later date from a wrong clock',
        (snapshot) => !isLater(snapshot) && snapshot.at > chosen.at,
      ),
      ...mention(
        'a newer backup from another cluster',
        (snapshot) => isLater(snapshot) && !isSameCluster(snapshot) && !isMuchNewer(snapshot),
      ),
    ],
  }
}

const HOUR_MS = 3_600_000
export const DAY_MS = 24 * HOUR_MS
const WEEK_MS = 7 * DAY_MS
const RETAINED_WEEKS = 8
/** The retention policy as [period, count]: the newest backup is kept for each of the last `count` periods with a backup. */
const RETENTION_PERIODS = [
  [1, 5],
  [HOUR_MS, 24],
  [DAY_MS, 7],
  [WEEK_MS, RETAINED_WEEKS],
] as const

/**
 * Returns the volume backups to prune. Pruning must not destroy the only copy of data (rule 20 of docs/protocol.md).
 *
 * Retention is applied separately to each group of backups, so that suspect backups never push out good backups.
 * Backups are grouped by cluster, PersistentVolume, backup method, and whether the volume had suddenly shrunk. A whole
 * group is pruned once newer good backups exist from eight different weeks. An age limit is not used, because a single
 * backup with a wrong date could then expire a group.
 */
export function expiredSnapshots(snapshots: readonly Snapshot[]): Snapshot[] {
  const weekOf = ({ at }: Snapshot): number => Math.floor(at / WEEK_MS)
  const goodBackups = snapshots.filter((snapshot) => snapshot.kind !== 'unfit' && !hasShrunk(snapshot))

  const weeksAfter = (olderSnapshot: Snapshot): number =>
    new Set(
      goodBackups
        .filter(
          (snapshot) =>
            serialOf(snapshot) > serialOf(olderSnapshot) && weekOf(snapshot) > weekOf(olderSnapshot),
        )
        .map(weekOf),
    ).size

  const groups = Map.groupBy(
    newestFirst(snapshots),
    (snapshot) => `${snapshot.cluster} ${snapshot.volume} ${snapshot.kind} ${hasShrunk(snapshot)}`,
  )
  return [...groups.values()].flatMap((series) => {
    if (series.every((snapshot) => weeksAfter(snapshot) >= RETAINED_WEEKS)) return series
    const retained = RETENTION_PERIODS.flatMap(([periodMs, count]) =>
      [...Map.groupBy(series, ({ at }) => Math.floor(at / periodMs)).values()]
        .slice(0, count)
        .map(([newest]) => newest),
    )
    return series.filter((snapshot) => !retained.includes(snapshot))
  })
}
