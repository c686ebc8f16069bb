/** The backups of one claim, which are snapshots of restic: which to restore, and which to forget. */
import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'

/** `unfit` is a live copy that nobody chose: the volume did not fit the pause, or its disk had no room. */
export const copyKindSchema = z.enum(['consistent', 'dump', 'live', 'unfit'])
export type CopyKind = z.infer<typeof copyKindSchema>

export const snapshotIdSchema = z.string().regex(/^[0-9a-f]{64}$/)

export const snapshotSchema = z.object({
  id: snapshotIdSchema,
  /** In milliseconds since 1970, by the keeper's clock. A copy in another repository has the same. */
  at: z.number(),
  kind: copyKindSchema,
  bytes: z.number().min(0),
  machine: z.string().max(253),
  /** The PersistentVolume. A claim that was deleted and made again has another. */
  volume: z.string().max(253),
  cluster: z.string().max(128),
})
export type Snapshot = Inferred<typeof snapshotSchema>

export const foundSchema = snapshotSchema.extend({
  /** The ID of a server that can read it. */
  server: z.string().max(128),
  store: z.enum(['server', 'folder', 'bucket']),
  /** For people: the server's name, a path or an address. */
  place: z.string().max(4_096),
})
export type Found = Inferred<typeof foundSchema>

export interface Wish {
  /** The latest time that will do; null for any. */
  readonly at: number | null
  /** An unfit copy is as good as any other. */
  readonly live: boolean
}

/**
 * @param found of equal ones the first is taken
 * @param cluster its backups come first: a cluster on which somebody practises a restore writes to the same bucket
 */
export function chooseSnapshot<T extends Snapshot>(
  found: readonly T[],
  wish: Wish,
  cluster: string,
): T | null {
  const early = found.filter(({ at }) => at <= (wish.at ?? at)).toSorted((a, b) => b.at - a.at)
  const sound = preferring(early, ({ kind }) => wish.live || kind !== 'unfit')
  return preferring(sound, (one) => one.cluster === cluster)[0] ?? null
}

const preferring = <T>(all: readonly T[], test: (one: T) => boolean): readonly T[] =>
  all.some(test) ? all.filter(test) : all

const HOUR_MS = 3_600_000
export const DAY_MS = 24 * HOUR_MS
const KEPT_MS = 56 * DAY_MS
/** The newest of each period stays, for so many periods that have a backup. */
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
