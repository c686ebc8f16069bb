/**
 * Determines which cluster's backups disaster recovery should restore, if several clusters used the same folder or
 * bucket.
 */
import { MUCH_NEWER_THRESHOLD_MS } from '../../backups/core/much-newer.ts'

interface Backup {
  readonly id: string
  readonly about: {
    readonly cluster: string
    readonly network?: string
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
  localClusterId: string,
  canDecrypt: (backup: T) => boolean,
): T[] {
  const foreignBackups = backups.filter(({ about }) => about.cluster !== localClusterId)
  const clusters = Map.groupBy(foreignBackups, ({ about }) => about.cluster)

  const hasNoSuccessor = ({ id }: T): boolean =>
    !foreignBackups.some(({ about }) => about.restoredFrom === id)

  // Whether a backup's cluster was ever in real use. A cluster with just one scheduled backup counts as unused, because
  // every new cluster saves that backup automatically.
  const wasUsed = ({ about }: T): boolean =>
    !about.isScheduled || about.restoredFrom !== undefined || clusters.get(about.cluster)?.length !== 1

  const newestPerCluster = [...clusters.values()].flatMap((clusterBackups) => clusterBackups.slice(0, 1))
  // Apply the tests in order, and skip a test that no remaining backup passes.
  const likelyBackups = [hasNoSuccessor, wasUsed, canDecrypt].reduce(
    (remaining, test) => (remaining.some(test) ? remaining.filter(test) : remaining),
    newestPerCluster,
  )

  // Those tests are only evidence, so a cluster that they ruled out stays a candidate in two cases. It has our token
  // and the likely cluster does not, as when a test cluster restored its backup. Or it has a much newer backup, and is
  // not merely another site that shares the bucket.
  const isRival = (candidate: T, chosen: T): boolean =>
    (canDecrypt(candidate) && wasUsed(candidate) && !canDecrypt(chosen)) ||
    (candidate.about.at - chosen.about.at > MUCH_NEWER_THRESHOLD_MS &&
      (canDecrypt(candidate) || candidate.about.network === chosen.about.network))

  return newestPerCluster.filter((candidate) =>
    likelyBackups.some((chosen) => candidate === chosen || isRival(candidate, chosen)),
  )
}

/** The clock difference between machines that is tolerated before a backup counts as dated in the future. */
const CLOCK_SKEW_MAX_MS = 5 * 60_000

/**
 * Whether a backup is dated in the future, and so may wrongly look like its cluster's newest. Returns false if all of
 * that cluster's backups are in the future, because this machine's clock is then probably behind.
 */
export const isMisdated = (
  { about: { at, cluster } }: Backup,
  backups: readonly Backup[],
  now: number,
): boolean =>
  at > now + CLOCK_SKEW_MAX_MS &&
  backups.some(({ about }) => about.cluster === cluster && about.at <= now + CLOCK_SKEW_MAX_MS)

/** Whether the date at the end of a backup's default name, such as shop-20261220-073018, is much later than `at`. */
export function isNamedMuchNewer(name: string, at: number): boolean {
  // Both sides are digits from the year downwards, so they can be compared as text.
  const digits = /-(\d{8})-(\d{6})(?:-[0-9a-f]+)?$/.exec(name)?.slice(1).join('') ?? ''
  return digits > new Date(at + MUCH_NEWER_THRESHOLD_MS).toISOString().replace(/\D/g, '')
}
