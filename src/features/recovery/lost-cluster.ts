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
const NEW_MS = 7 * 86_400_000

const formedAtOf = ({ driver }: Pick<FeatureContext, 'driver'>) =>
  driver.plan()?.history.find(({ cause }) => cause === 'initialised')?.at

/** Whether this server's cluster might be replacing a lost one: it was formed recently, and has restored no backup. */
export function mayBeReplacement({ driver, self, clock }: FeatureContext): boolean {
  const plan = driver.plan()
  if (plan === null || !isServer(plan, self) || (lastRestore(plan)?.state ?? 'cancelled') !== 'cancelled') {
    return false
  }
  const formedAt = formedAtOf({ driver })
  return formedAt != null && clock.now() - formedAt < NEW_MS
}

/**
 * Whether a datastore restore is running or has succeeded in this cluster. The plan's history keeps only recent
 * entries, so the `restoredFrom` field of the cluster's backups is checked too.
 */
export function hasRestored({ driver, status }: FeatureContext, backups: readonly ListedBackup[]): boolean {
  const plan = driver.plan()
  const last = plan && lastRestore(plan)
  const { id } = status().cluster
  return (
    (last !== null && last.state !== 'cancelled') ||
    backups.some(({ about }) => about.cluster === id && about.restoredFrom !== undefined)
  )
}

const canDecrypt = (tokens: readonly Token[], { about }: ListedBackup): boolean =>
  tokens.some((token) => isEncryptedWith(token, about))

const candidatesOf = (context: FeatureContext, backups: readonly ListedBackup[], tokens: readonly Token[]) =>
  recoveryCandidates(backups, context.status().cluster.id ?? '', (backup) => canDecrypt(tokens, backup))

const describe = ({ about: { network, cluster, name, at } }: ListedBackup): string =>
  `${network} ${cluster.slice(0, 8)} (newest backup: ${name}, ${new Date(at).toISOString().slice(0, 16)}Z)`

export function earlierClusterProblems(
  context: FeatureContext,
  backups: readonly ListedBackup[],
): HostProblem[] {
  const tokens = context.token.all()
  const [first, ...others] = candidatesOf(context, backups, tokens)
  if (first === undefined) return []
  const command = `muster snapshot recover${others.length > 0 ? ' BACKUP' : ''}${canDecrypt(tokens, first) ? '' : ' --token-file FILE'}`
  return [
    {
      code: 'backup.earlier-cluster',
      severity: 'info',
      message: `${first.places[0]?.name} has backups of an earlier cluster: ${[first, ...others.slice(0, 3)].map(describe).join(' or ')}`,
      hint: `to restore the earlier cluster’s apps, data and settings, run \`${command}\``,
    },
  ]
}

/** Returns the newest backup of the destroyed cluster that this one replaces. Throws if the choice is uncertain. */
export function newestOfLostCluster(
  context: FeatureContext,
  { backups, silent, unreadable }: BackupListing,
  token: Token | null,
): ListedBackup {
  const byName = 'choose a backup from `muster snapshot list`, and run `muster snapshot recover BACKUP`'
  const unlisted = silent.find(({ name }) => !context.members().some((member) => member.name === name))
  if (unlisted !== undefined) {
    throw new BackupError(
      `cannot list the backups in ${unlisted.name}: ${unlisted.why}`,
      `make that backup location available, or ${byName}`,
    )
  }
  const [first, ...others] = candidatesOf(context, backups, token === null ? context.token.all() : [token])
  if (first === undefined) {
    throw new BackupError(
      'found no backup of an earlier cluster',
      'set the lost cluster’s bucket with `muster snapshot bucket set` or its folder with `backups.folder`, or run `muster snapshot recover FILE`',
    )
  }
  if (others.length > 0) {
    throw new BackupError(
      ['cannot tell which cluster to recover:', ...[first, ...others].map(describe)].join('\n'),
      byName,
    )
  }
  const { id } = context.status().cluster
  const own = backups.filter(({ about }) => about.cluster === id)
  const since = Math.min(formedAtOf(context) ?? Number.POSITIVE_INFINITY, ...own.map(({ about }) => about.at))
  if (own[0] !== undefined && own[0].about.at - since >= NEW_MS) {
    throw new BackupError(
      `this cluster is over a week old and has its own backups, so muster does not assume that it replaces ${describe(first)}`,
      byName,
    )
  }
  const skipped = unreadable.find(({ name }) => isNamedMuchNewer(name, first.about.at))
  if (skipped !== undefined) {
    throw new BackupError(
      `${unreadableText(skipped)}; by its name, it is much newer than ${first.about.name}`,
      `make that file readable, or ${byName}`,
    )
  }
  if (isMisdated(first, backups, context.clock.now())) {
    throw new BackupError(
      `cannot tell which backup is the newest, because ${first.about.name} is dated in the future`,
      `correct this machine’s clock if it is wrong; otherwise ${byName}`,
    )
  }
  return first
}
