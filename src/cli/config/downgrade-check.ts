/**
 * Rejects a k3s or k0s downgrade before any prompt or upload. The leader repeats the check against the versions of all
 * machines.
 */

import { isDeepStrictEqual } from 'node:util'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { findDowngrade } from '../../core/kubernetes/version-change.ts'
import { isMinorDowngrade } from '../../core/plan/revisions.ts'
import { listServerVersions, settingsRolloutOf } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { CliError } from '../framework/errors.ts'

export interface VersionChange {
  /**
   * The k3s or k0s version that runs on the machine that the CLI is connected to. Null if the version is unknown, or if
   * the settings change does not replace the k3s or k0s binary.
   */
  readonly runningVersion: string | null
  /** Warnings for the confirmation prompt. */
  readonly warnings: readonly string[]
}

export async function checkVersionChange(
  { k3s: current }: ClusterSettings,
  { k3s: desired }: ClusterSettings,
  isDowngradeAllowed: boolean,
  client: Pick<DaemonClient, 'status'>,
): Promise<VersionChange> {
  const isSameBinary =
    current?.version === desired?.version && isDeepStrictEqual(current?.artefacts, desired?.artefacts)
  if (current === null || desired === null || isSameBinary) return { runningVersion: null, warnings: [] }

  const status = await client.status()
  const { distribution } = status
  const rollout = settingsRolloutOf(status)
  const isRolloutInProgress = rollout !== null && rollout.state !== 'done'

  // An agent may run a newer version than the servers, but it has no datastore that a downgrade could harm.
  const newestServerVersion = status.self.role === 'agent' ? listServerVersions(status).at(-1) : undefined
  // If Kubernetes has never started, lowering the configured version is not a downgrade. The user may be fixing a typo.
  const hasKubernetesStarted = distribution.version !== null || distribution.members.length > 0
  const runningVersions = [
    newestServerVersion ?? distribution.version,
    isRolloutInProgress || !hasKubernetesStarted ? null : current.version,
  ].filter((version) => version !== null)

  const newerMinorVersion = runningVersions.find(
    (version) => desired.version !== null && isMinorDowngrade(version, desired.version),
  )
  if (newerMinorVersion !== undefined) {
    throw new CliError(
      'MUSTER_E_REFUSED',
      `${desired.version} is an older minor version than ${newerMinorVersion}: a downgrade requires restoring an earlier snapshot`,
      `an older minor version may be unable to read the current datastore: stay with ${newerMinorVersion}, or use a later release`,
    )
  }

  const downgrade = findDowngrade(current, desired, runningVersions)
  if (downgrade !== null && !isDowngradeAllowed) {
    throw new CliError('MUSTER_E_REFUSED', downgrade.message, downgrade.hint)
  }
  return {
    runningVersion: distribution.version,
    warnings: downgrade === null ? [] : [`Note that ${downgrade.message}.`],
  }
}
