/** Recognises a factory reset in the plan: a removal that carries a marker previously given to the machine. */
import type { NodeId } from '../base/ids.ts'
import { fromOldPlan } from '../old-formats/plan.ts'
import { departedOf, type Plan } from '../plan/plan.ts'

/**
 * Means that the plan no longer shows whether a node's removal was a factory reset. Format level 15 records this only
 * in the plan's history, which drops old entries.
 */
export const MARK_FORGOTTEN = 'forgotten'

/**
 * Returns the factory reset marker of a removed node. Returns null until the node has left both the voters and the
 * datastore, and also if the node was removed without a marker, marked as failed, replaced or revoked.
 */
export function resetMarkOf(plan: Plan, id: NodeId): string | null {
  const left = departedOf(fromOldPlan(plan), id)
  if (left?.why !== 'removed') return null
  return (
    left.reset ?? (plan.history.some(({ node, by }) => node === id && by !== null) ? null : MARK_FORGOTTEN)
  )
}
