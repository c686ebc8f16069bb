/** Chooses which of a claim's restic snapshots to restore, and which to prune. */
import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'

/** `unfit` is a live copy made as a fallback, because the pause was too short or the mirror had no disk space. */
export const copyKindSchema = z.enum(['consistent', 'dump', 'live', 'unfit'])
export type CopyKind = z.infer<typeof copyKindSchema>

export const snapshotIdSchema = z.string().regex(/^[0-9a-f]{64}$/)

export const snapshotSchema = z.object({
  id: snapshotIdSchema,
  /** Unix milliseconds by the backup server's clock. Copies in other repositories have the same value. */
  at: z.number(),
  kind: copyKindSchema,
  bytes: z.number().min(0),
  /** The allocated disk space, which is less than `bytes` if files are sparse. 0.3.0 did not record it. */
  diskBytes: z.number().min(0).optional(),
  machine: z.string().max(253),
  /** The name of the PersistentVolume, which changes when a claim is deleted and recreated. */
  volume: z.string().max(253),
  cluster: z.string().max(128),
})
export type Snapshot = Inferred<typeof snapshotSchema>

export const foundSchema = snapshotSchema.extend({
  /** The ID of a server that can read the snapshot. */
  server: z.string().max(128),
  store: z.enum(['server', 'folder', 'bucket']),
  /** The store's display name: a server name, a path or a URL. */
  place: z.string().max(4_096),
})
export type Found = Inferred<typeof foundSchema>

export interface SnapshotQuery {
  /** Ignores backups after this time. Null means no limit. */
  readonly at: number | null
  /** Also accepts `unfit` copies. */
  readonly live: boolean
}

/**
 * @param found of equal ones the first is taken
 * @param cluster its backups come first: a cluster on which somebody practises a restore writes to the same bucket
 */
export function chooseSnapshot<T extends Snapshot>(
  found: readonly T[],
  query: SnapshotQuery,
  cluster: string,
): T | null {
  const early = found.filter(({ at }) => at <= (query.at ?? at)).toSorted((a, b) => b.at - a.at)
  const sound = preferring(early, ({ kind }) => query.live || kind !== 'unfit')
  return preferring(sound, (one) => one.cluster === cluster)[0] ?? null
}

const preferring = <T>(all: readonly T[], test: (one: T) => boolean): readonly T[] =>
  all.some(test) ? all.filter(test) : all

const HOUR_MS = 3_600_000
export const DAY_MS = 24 * HOUR_MS
const KEPT_MS = 56 * DAY_MS
/** The retention policy as [period, count]: the newest backup is kept for each of the last `count` periods with a backup. */
const PERIODS = [
  [1, 5],
  [HOUR_MS, 24],
  [DAY_MS, 7],
  [7 * DAY_MS, 8],
] as const

/**
 * Each line of backups is thinned out by itself, so unfit copies displace no sound one, and a claim that was made
 * again, empty, none of the old one. A line goes as a whole once the newest sound backup is eight weeks ahead of it.
 */
export function expiredSnapshots(all: readonly Snapshot[]): Snapshot[] {
  const newestFirst = all.toSorted((a, b) => b.at - a.at)
  const soundAt = newestFirst.find(({ kind }) => kind !== 'unfit')?.at ?? 0
  const lines = Map.groupBy(newestFirst, ({ cluster, volume, kind }) => `${cluster} ${volume} ${kind}`)
  return [...lines.values()].flatMap((line) => {
    if (line.every(({ at }) => soundAt - at > KEPT_MS)) return line
    const kept = PERIODS.flatMap(([ms, count]) =>
      [...Map.groupBy(line, ({ at }) => Math.floor(at / ms)).values()]
        .slice(0, count)
        .map(([newest]) => newest),
    )
    return line.filter((one) => !kept.includes(one))
  })
}
