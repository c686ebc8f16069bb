/** Decides which rollout steps need a datastore backup first (rule 35 of docs/protocol.md). */
import type { NodeId } from '../../../core/base/ids.ts'
import { type KubernetesSettings, parseK3sVersion } from '../../../core/kubernetes/settings.ts'
import type { Plan } from '../../../core/plan/plan.ts'
import { isRotationPending, settingsUnderWay } from '../../../core/plan/revisions.ts'

export interface RolloutBackup {
  /** Identifies the rollout, so that its servers share one backup. */
  readonly rollout: string
  /** Whether the step cannot be undone, and therefore must not start without the backup. */
  readonly isRequired: boolean
}

/** Whether muster has a datastore to back up. It has none before the datastore exists, or if that is external. */
export const hasOwnDatastore = ({ settings, datastore }: Plan): boolean =>
  settings.distribution !== 'none' && settings.k3s?.external !== true && datastore.clusterId !== null

/**
 * Returns the backup that a server makes before it boots a new OS image, or null if it needs none. A rollback needs
 * none, because it may be what repairs the datastore.
 */
export function backupBeforeImage(plan: Plan, self: NodeId): RolloutBackup | null {
  const { os } = plan
  if (os === null || os.isBack || !hasOwnDatastore(plan) || !plan.datastore.members.includes(self))
    return null
  return { rollout: `muster-os-${os.number}-${plan.era.slice(0, 8)}`, isRequired: true }
}

/**
 * Returns the backup that a server makes before it runs the command of `muster run --all`, or null if it needs none.
 * Package upgrades use `--drain`. A command without it needs no backup, because it may be what repairs the backups.
 */
export function backupBeforeCommand(plan: Plan, self: NodeId): RolloutBackup | null {
  const { errand: command } = plan
  if (command?.drains !== true || !hasOwnDatastore(plan) || !plan.datastore.members.includes(self))
    return null
  return { rollout: `muster-run-${command.number}-${plan.era.slice(0, 8)}`, isRequired: true }
}

/**
 * Returns the backup that the first server makes before it applies new Kubernetes settings, or null if it needs none.
 * Only an upgrade and a token rotation depend on it. Other changes can be undone, and may repair the backups.
 */
export function backupBeforeSettings(plan: Plan, self: NodeId): RolloutBackup | null {
  const rollout = settingsUnderWay(plan)
  const { k3s } = plan.settings
  if (rollout?.snapshot == null || k3s === null || plan.act?.kind !== 'upgrade') return null

  const isRequired = isRotationPending(plan, self) || mayBeUpgrade(rollout.before.settings, k3s)
  return { rollout: rollout.snapshot.name, isRequired }
}

/**
 * Returns the backup that must exist before the cluster accepts new settings, or null. An upgrade that interrupts a
 * server's step inherits that rollout's snapshot, so no server would make a backup for it later.
 */
export function backupBeforeReplacingRollout(plan: Plan, next: KubernetesSettings): RolloutBackup | null {
  const rollout = settingsUnderWay(plan)
  if (rollout?.snapshot == null || plan.act?.kind !== 'upgrade') return null

  const isNewUpgrade =
    next.version !== plan.settings.k3s?.version && mayBeUpgrade(rollout.before.settings, next)
  return isNewUpgrade ? { rollout: rollout.snapshot.name, isRequired: true } : null
}

/** Whether the version changes, and is not known to go back. Null stands for whichever version is installed. */
function mayBeUpgrade(
  { version: before }: KubernetesSettings,
  { version: after }: KubernetesSettings,
): boolean {
  if (before === after) return false

  const [from, to] = [before, after].map((version) => parseK3sVersion(version ?? ''))
  if (from == null || to == null) return true
  return (to.major - from.major || to.minor - from.minor || to.patch - from.patch) >= 0
}
