/** Restores the previous cluster settings after their rollout has finished or halted. */

import type { ClusterSettings } from '../../core/base/settings.ts'
import { osRolloutOf, settingsRolloutOf } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { type ChangeOptions, changeSettings } from '../config/change-settings.ts'
import type { Context } from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'

/** The options for restoring the previous cluster settings, which may name an older Kubernetes version. */
export const ROLLBACK_OPTIONS = { allowDowngrade: true, isRollback: true } as const

export interface SettingsRollback {
  readonly current: ClusterSettings
  readonly desired: ClusterSettings
}

/**
 * Returns the current and previous settings, or null if the rollback concerns the operating system.
 * @param flags `os` or `settings` selects the rollout; the default is the latest rollout
 */
export async function settingsToRollBack(
  client: DaemonClient,
  flags: ReadonlySet<string>,
): Promise<SettingsRollback | null> {
  if (flags.has('os')) return null
  if (!flags.has('settings') && !(await isSettingsRolloutLatest(client))) return null

  const { settings: current, before: previousSettings } = await client.settings()
  if (previousSettings != null) return { current, desired: { ...current, k3s: previousSettings } }
  throw new CliError(
    'MUSTER_E_REFUSED',
    'cannot roll back: this machine does not know the former settings',
    'run the command on another server. Alternatively, restore each setting with `muster config set KEY VALUE`',
  )
}

/** The history entries that show which kind of rollout came last. `upgrade` is a server's step in a settings rollout. */
const ROLLOUT_CHANGE_KINDS: readonly string[] = ['upgrade', 'upgrade-begun', 'rollback-begun']

async function isSettingsRolloutLatest(client: DaemonClient): Promise<boolean> {
  const status = await client.status()
  if (settingsRolloutOf(status)?.isDeferred !== true) return status.rollout?.kind === 'distribution'
  if (osRolloutOf(status) === null) return true

  // A deferred rollout stays unfinished during later upgrades, so only the history tells whether it is the latest.
  const latestEntry = (await client.history()).findLast(({ cause }) => ROLLOUT_CHANGE_KINDS.includes(cause))
  if (latestEntry?.cause === 'upgrade') return true
  throw new UsageError(
    'both the settings and the operating system could be rolled back',
    'add --settings or --os',
  )
}

/** Rolls back the settings. Returns false without doing anything if the rollback concerns the operating system. */
export async function rollBackSettings(
  flags: ReadonlySet<string>,
  options: ChangeOptions,
  context: Context,
): Promise<boolean> {
  const rollback = await settingsToRollBack(context.connect(options), flags)
  if (rollback === null) return false

  const osOnlyFlag = ['restore-snapshot', 'keep-datastore'].find((flag) => flags.has(flag))
  if (osOnlyFlag !== undefined) {
    throw new UsageError(
      `--${osOnlyFlag} applies only to operating system rollouts, but the last rollout changed settings`,
      'remove that option, or select the operating system rollout with --os',
    )
  }

  await changeSettings(rollback.current, rollback.desired, { ...options, ...ROLLBACK_OPTIONS }, context)
  return true
}
