/** Chooses the backup that a recovery restores by default, and reports it in the status of a new cluster. */
import type { HostProblem } from '../../core/base/problem.ts'
import type { Token } from '../../core/base/token.ts'
import { isServer } from '../../core/plan/plan.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { BackupError } from '../backups/backup-errors.ts'
import { isEncryptedWith } from '../backups/backup-file.ts'
import { lastRestore } from '../backups/core/last-restore.ts'
import { unreadableText } from '../backups/core/unreadable.ts'
import type { BackupListing, ListedBackup } from '../backups/list-backups.ts'
import { isMisdated, isNamedMuchNewer, recoveryCandidates } from './core/earlier-clusters.ts'

/** For this long after a cluster is formed, its status suggests restoring any backups found from an earlier cluster. */
const NEW_CLUSTER_WINDOW_MS = 7 * 86_400_000

const findBootstrapTime = ({ driver }: Pick<FeatureContext, 'driver'>) =>
  driver.plan()?.history.find(({ cause }) => cause === 'initialised')?.at

/** Whether this server's cluster might be replacing a lost one: it was formed recently, and has restored no backup. */
export function mayBeReplacement({ driver, self, clock }: FeatureContext): boolean {
  const plan = driver.plan()
  if (plan === null || !isServer(plan, self)) return false

  const restoreState = lastRestore(plan)?.state
  const hasRestore = restoreState != null && restoreState !== 'cancelled'
  if (hasRestore) return false

  const formedAt = findBootstrapTime({ driver })
  return formedAt != null && clock.now() - formedAt < NEW_CLUSTER_WINDOW_MS
}

/**
 * Whether a datastore restore is running or has succeeded in this cluster. The plan's history keeps only recent
 * entries, so the `restoredFrom` field of the cluster's backups is checked too.
 */
export function hasRestored({ driver, status }: FeatureContext, backups: readonly ListedBackup[]): boolean {
  const plan = driver.plan()
  const restore = plan && lastRestore(plan)
  const { id } = status().cluster
  return (
    (restore !== null && restore.state !== 'cancelled') ||
    backups.some(({ about }) => about.cluster === id && about.restoredFrom !== undefined)
  )
}

const canDecrypt = (tokens: readonly Token[], { about }: ListedBackup): boolean =>
  tokens.some((token) => isEncryptedWith(token, about))

const listCandidates = (
  context: FeatureContext,
  backups: readonly ListedBackup[],
  tokens: readonly Token[],
) => recoveryCandidates(backups, context.status().cluster.id ?? '', (backup) => canDecrypt(tokens, backup))

const describeCluster = ({ about: { network, cluster, name, at } }: ListedBackup): string =>
  `${network} ${cluster.slice(0, 8)} (newest backup: ${name}, ${new Date(at).toISOString().slice(0, 16)}Z)`

export function earlierClusterProblems(
  context: FeatureContext,
  backups: readonly ListedBackup[],
): HostProblem[] {
  const tokens = context.token.all()
  const [candidate, ...otherCandidates] = listCandidates(context, backups, tokens)
  if (candidate === undefined) return []

  const command = `muster snapshot recover${otherCandidates.length > 0 ? ' BACKUP' : ''}${canDecrypt(tokens, candidate) ? '' : ' --token-file FILE'}`
  return [
    {
      code: 'backup.earlier-cluster',
      message: `${candidate.places[0]?.name} has backups of an earlier cluster: ${[candidate, ...otherCandidates.slice(0, 3)].map(describeCluster).join(' or ')}`,
      hint: `to restore the earlier cluster’s apps, data and settings, run \`${command}\``,
    },
  ]
}

/** Returns the newest backup of the destroyed cluster that this one replaces. Throws if the choice is uncertain. */
export function newestOfLostCluster(
  context: FeatureContext,
  { backups, silent: unreachable, unreadable }: BackupListing,
  token: Token | null,
): ListedBackup {
  const chooseByNameHint =
    'choose a backup from `muster snapshot list`, and run `muster snapshot recover BACKUP`'
  const unlisted = unreachable.find(({ name }) => !context.members().some((member) => member.name === name))
  if (unlisted !== undefined) {
    throw new BackupError(
      `cannot list the backups in ${unlisted.name}: ${unlisted.why}`,
      `make that backup location available, or ${chooseByNameHint}`,
    )
  }

  const [candidate, ...otherCandidates] = listCandidates(
    context,
    backups,
    token === null ? context.token.all() : [token],
  )
  if (candidate === undefined) {
    throw new BackupError(
      'found no backup of an earlier cluster',
      'set the lost cluster’s bucket with `muster snapshot bucket set` or its folder with `backups.folder`, or run `muster snapshot recover FILE`',
    )
  }
  if (otherCandidates.length > 0) {
    throw new BackupError(
      ['cannot tell which cluster to recover:', ...[candidate, ...otherCandidates].map(describeCluster)].join(
        '\n',
      ),
      chooseByNameHint,
    )
  }

  const { id } = context.status().cluster
  const localBackups = backups.filter(({ about }) => about.cluster === id)
  const clusterStartedAt = Math.min(
    findBootstrapTime(context) ?? Number.POSITIVE_INFINITY,
    ...localBackups.map(({ about }) => about.at),
  )
  if (localBackups[0] !== undefined && localBackups[0].about.at - clusterStartedAt >= NEW_CLUSTER_WINDOW_MS) {
    throw new BackupError(
      `this cluster is over a week old and has its own backups, so muster does not assume that it replaces ${describeCluster(candidate)}`,
      chooseByNameHint,
    )
  }

  const skipped = unreadable.find(({ name }) => isNamedMuchNewer(name, candidate.about.at))
  if (skipped !== undefined) {
    throw new BackupError(
      `${unreadableText(skipped)}; by its name, it is much newer than ${candidate.about.name}`,
      `make that file readable, or ${chooseByNameHint}`,
    )
  }
  if (isMisdated(candidate, backups, context.clock.now())) {
    throw new BackupError(
      `cannot tell which backup is the newest, because ${candidate.about.name} is dated in the future`,
      `correct this machine’s clock if it is wrong; otherwise ${chooseByNameHint}`,
    )
  }
  return candidate
}
