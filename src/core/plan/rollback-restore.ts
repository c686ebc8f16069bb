/**
 * A rollback that also restores the datastore's snapshot from before the rollout; later writes are lost. An
 * older version must never meet newer data, nor the reverse. So the server that has the snapshot boots the
 * image before while the others serve, and rebuilds the datastore; then each other server boots that image,
 * and joins. This file decides who keeps out of the datastore meanwhile.
 */

import type { NodeId } from '../base/ids.ts'
import type { NodeState } from '../state.ts'
import { bootsWantedImage, isImageOf, type OsRollout, osRolloutStepOf } from './os.ts'
import { isServer, isThereDatastore, nameOf, type Plan } from './plan.ts'

/**
 * Still on the newer image after the restore. Members of the restored datastore have rolled back, even if
 * `moved` lacks them: a repeated rollback empties that list.
 */
export const isLeftBehind = (plan: Plan, id: NodeId): boolean =>
  isToFollow(plan, id) && !plan.datastore.members.includes(id)

const isToFollow = (plan: Plan, id: NodeId): boolean =>
  plan.os?.restore?.isBegun === true && isServer(plan, id) && !plan.os.moved.includes(id)

/** Not while the server keeps out of the datastore: nothing is lost, and others like it have none to show. */
export const needsHealthyDatastore = (plan: Plan, node: NodeId): boolean =>
  isThereDatastore(plan) && !isLeftBehind(plan, node)

export function isDistributionHeldBack({ id, os: { facts } }: NodeState, plan: Plan): boolean {
  const { os } = plan
  if (os === null || os.restore === null) return false
  if (os.restore.isBegun) return isLeftBehind(plan, id)
  if (os.restore.node !== id) return false
  const turn = osRolloutStepOf(plan, id)
  // It had rolled back before a person repeated the command.
  if (turn === null && !os.moved.includes(id)) return facts !== null && bootsWantedImage(os, facts.booted)
  // Until the booted image is known, it may be one that cannot read the datastore.
  if (facts === null || !isImageOf(os.target, facts.booted.digest)) return true
  // About to reboot: anything enabled would start with the machine, before muster can decide.
  return turn !== null && (facts.drained === turn.attempt || facts.trial !== null)
}

/** The one with the snapshot; null if any may. */
export const firstToRollBack = ({ restore }: OsRollout): NodeId | null =>
  restore === null || restore.isBegun ? null : restore.node

export const snapshotToTake = ({ os, datastore }: Plan): string | null =>
  os?.restore?.isBegun === true && datastore.remains !== null ? os.restore.name : null

/** Some servers would run a version that cannot read the datastore. */
export function restoreError(plan: Plan): string | null {
  if (snapshotToTake(plan) !== null) return 'the datastore is being restored from a snapshot'
  const left = plan.members.filter(({ id }) => isToFollow(plan, id)).map(({ id }) => nameOf(plan, id))
  if (left.length === 0) return null
  return `the datastore was restored from a snapshot, which these servers cannot use until they roll back too: ${left.join(', ')}. Resume the rollout, or remove them with \`muster node remove\``
}
