/**
 * Coordinates an OS rollback that also restores the datastore snapshot from before the rollout.
 *
 * The old Kubernetes version must never run on the new data, nor the new version on the old data. The server that
 * stores the snapshot therefore rolls back first, and restores the snapshot. Every other server keeps Kubernetes
 * stopped until it has rolled back too, and can join the restored datastore.
 */

import type { NodeId } from '../base/ids.ts'
import type { OsState } from '../os/state.ts'
import { bootsDesiredImage, isImageOf, type OsRollout, osRolloutStepOf } from './os.ts'
import { datastoreExists, isServer, nameOf, type Plan } from './plan.ts'

/** Whether a server must still roll back its OS before it can join the restored datastore. */
export const mustRollBackBeforeJoin = (plan: Plan, id: NodeId): boolean =>
  mustStillRollBack(plan, id) && !plan.datastore.members.includes(id)

const mustStillRollBack = (plan: Plan, id: NodeId): boolean =>
  plan.os?.restore?.isBegun === true && isServer(plan, id) && !plan.os.moved.includes(id)

/**
 * Whether etcd must be healthy before this server may reboot. The exception is an OS rollback that has restored an etcd
 * snapshot: a server can join the restored etcd only after it has rebooted into its previous image.
 */
export const needsHealthyDatastore = (plan: Plan, node: NodeId): boolean =>
  datastoreExists(plan) && !mustRollBackBeforeJoin(plan, node)

/** Whether Kubernetes must stay stopped on this server, because its OS image and the datastore's data do not match. */
export function isDistributionHeldBack(
  { id, os: { observed } }: { readonly id: NodeId; readonly os: OsState },
  plan: Plan,
): boolean {
  const { os } = plan
  if (os === null || os.restore === null) return false
  if (os.restore.isBegun) return mustRollBackBeforeJoin(plan, id)
  if (os.restore.node !== id) return false

  const rolloutStep = osRolloutStepOf(plan, id)
  // The etcd snapshot is not restored yet, so keep Kubernetes stopped if this server has already rolled back its OS.
  // Check the booted image, because repeating the rollback command resets the progress recorded in the plan.
  if (rolloutStep === null && !os.moved.includes(id)) {
    return observed !== null && bootsDesiredImage(os, observed.booted)
  }

  // Until the etcd snapshot is restored, run Kubernetes only on the newer OS image, which can read the current data.
  if (observed === null || !isImageOf(os.target, observed.booted.digest)) return true

  // Disable Kubernetes just before rebooting into the previous OS image. Otherwise the older Kubernetes in that image
  // would start at boot, before the etcd snapshot that it needs has been restored.
  return rolloutStep !== null && (observed.drained === rolloutStep.attempt || observed.trial !== null)
}

/** Returns the server with the datastore snapshot, which must roll back first. Null if any server may go first. */
export const firstToRollBack = ({ restore }: OsRollout): NodeId | null =>
  restore === null || restore.isBegun ? null : restore.node

/** Whether the server with the snapshot has rolled back, so that restoring the snapshot is the rollback's next step. */
export const isRestoreDue = ({ os }: Plan): boolean =>
  os?.state === 'running' && os.restore?.isBegun === false && os.moved.includes(os.restore.node)

export const snapshotBeingRestored = ({ os, datastore }: Plan): string | null =>
  os?.restore?.isBegun === true && datastore.remains !== null ? os.restore.name : null

/** Returns an error while a snapshot restore is unfinished, because some servers cannot read the datastore yet. */
export function snapshotRestoreError(plan: Plan): string | null {
  if (snapshotBeingRestored(plan) !== null) return 'the datastore is being restored from a snapshot'

  const pendingServers = plan.members
    .filter(({ id }) => mustStillRollBack(plan, id))
    .map(({ id }) => nameOf(plan, id))
  if (pendingServers.length === 0) return null
  return `the datastore was restored from a snapshot, which these servers cannot use until they roll back too: ${pendingServers.join(', ')}. Resume the rollout, or remove them with \`muster node remove\``
}
