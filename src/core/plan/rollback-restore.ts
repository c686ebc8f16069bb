/**
 * Decides which servers stay out of the datastore during a rollback that restores the pre-rollout snapshot and loses
 * later writes. An older version must never run on newer data, or the reverse. So the server with the snapshot rolls
 * back while the others keep serving, and rebuilds the datastore. Then each other server rolls back and joins.
 */

import type { NodeId } from '../base/ids.ts'
import type { NodeState } from '../state.ts'
import { bootsWantedImage, isImageOf, type OsRollout, osRolloutStepOf } from './os.ts'
import { isServer, isThereDatastore, nameOf, type Plan } from './plan.ts'

/**
 * Whether a server still runs the newer image after the restore began. Members of the restored datastore have rolled
 * back even if `moved` does not list them, because repeating the rollback clears that list.
 */
export const isLeftBehind = (plan: Plan, id: NodeId): boolean =>
  isToFollow(plan, id) && !plan.datastore.members.includes(id)

const isToFollow = (plan: Plan, id: NodeId): boolean =>
  plan.os?.restore?.isBegun === true && isServer(plan, id) && !plan.os.moved.includes(id)

/** Whether a server may go down only with a healthy datastore. Servers outside a restored datastore are exempt. */
export const needsHealthyDatastore = (plan: Plan, node: NodeId): boolean =>
  isThereDatastore(plan) && !isLeftBehind(plan, node)

export function isDistributionHeldBack({ id, os: { facts } }: NodeState, plan: Plan): boolean {
  const { os } = plan
  if (os === null || os.restore === null) return false
  if (os.restore.isBegun) return isLeftBehind(plan, id)
  if (os.restore.node !== id) return false
  const rolloutStep = osRolloutStepOf(plan, id)
  // The server may have rolled back before an operator repeated the rollback command.
  if (rolloutStep === null && !os.moved.includes(id))
    return facts !== null && bootsWantedImage(os, facts.booted)
  // An unknown image, like the older image, may be unable to read the current datastore.
  if (facts === null || !isImageOf(os.target, facts.booted.digest)) return true
  // Disable the distribution before the reboot, or it would start at boot before muster can prevent that.
  return rolloutStep !== null && (facts.drained === rolloutStep.attempt || facts.trial !== null)
}

/** Returns the server with the snapshot, which must roll back first. Null if any server may go first. */
export const firstToRollBack = ({ restore }: OsRollout): NodeId | null =>
  restore === null || restore.isBegun ? null : restore.node

export const snapshotToTake = ({ os, datastore }: Plan): string | null =>
  os?.restore?.isBegun === true && datastore.remains !== null ? os.restore.name : null

/** Returns an error while a snapshot restore is unfinished, because some servers cannot read the datastore yet. */
export function restoreError(plan: Plan): string | null {
  if (snapshotToTake(plan) !== null) return 'the datastore is being restored from a snapshot'
  const left = plan.members.filter(({ id }) => isToFollow(plan, id)).map(({ id }) => nameOf(plan, id))
  if (left.length === 0) return null
  return `the datastore was restored from a snapshot, which these servers cannot use until they roll back too: ${left.join(', ')}. Resume the rollout, or remove them with \`muster node remove\``
}
