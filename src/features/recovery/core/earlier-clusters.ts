/**
 * Determines which cluster's backups disaster recovery should restore, if several clusters used the same folder or
 * bucket.
 */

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
 * Returns the newest backup of each earlier cluster that the user may want to recover. If there are several, an
 * operator must choose, because the latest backup may come from an abandoned attempt to replace the original cluster.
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
  // Whether a backup's cluster was ever in real use. A cluster with just one scheduled backup counts as unused, because
  // every new cluster saves that backup automatically.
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
 * Whether a backup is dated in the future, and so may wrongly look like its cluster's newest. Returns false if all of
 * that cluster's backups are in the future, because this machine's clock is then probably behind.
 */
export const isMisdated = (
  { about: { at, cluster } }: Backup,
  all: readonly Backup[],
  now: number,
): boolean =>
  at > now + SKEW_MS && all.some(({ about }) => about.cluster === cluster && about.at <= now + SKEW_MS)
