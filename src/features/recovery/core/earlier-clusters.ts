/** Finds the lost cluster among the backups in a folder or bucket, which several clusters may have used. */

interface Backup {
  readonly id: string
  readonly about: {
    readonly cluster: string
    readonly at: number
    readonly isScheduled: boolean
    readonly restoredFrom?: string | undefined
  }
}

/**
 * Returns the newest backup of each cluster that may be the lost one. If there are several, an operator must choose:
 * the cluster with the latest backup may be an abandoned replacement.
 * @param backups newest first
 */
export function recoveryCandidates<T extends Backup>(
  backups: readonly T[],
  self: string,
  canDecrypt: (backup: T) => boolean,
): T[] {
  const others = backups.filter(({ about }) => about.cluster !== self)
  const clusters = Map.groupBy(others, ({ about }) => about.cluster)
  const hasNoSuccessor = ({ id }: T): boolean => !others.some(({ about }) => about.restoredFrom === id)
  // A cluster with just one scheduled backup counts as unused, because every new cluster backs itself up right away.
  const wasUsed = ({ about }: T): boolean =>
    !about.isScheduled || about.restoredFrom !== undefined || clusters.get(about.cluster)?.length !== 1
  return [hasNoSuccessor, wasUsed, canDecrypt].reduce(
    (left, test) => (left.some(test) ? left.filter(test) : left),
    [...clusters.values()].flatMap((own) => own.slice(0, 1)),
  )
}

/** The clock difference between machines that is tolerated before a backup counts as dated in the future. */
const SKEW_MS = 5 * 60_000

/**
 * Whether a wrong clock may have made an old backup look like its cluster's newest. If all of the cluster's backups are
 * dated in the future, this machine's clock is probably behind, and the order of the backups is still right.
 */
export const isMisdated = (
  { about: { at, cluster } }: Backup,
  all: readonly Backup[],
  now: number,
): boolean =>
  at > now + SKEW_MS && all.some(({ about }) => about.cluster === cluster && about.at <= now + SKEW_MS)
