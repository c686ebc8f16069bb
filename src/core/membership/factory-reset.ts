/** A factory reset is a removal with a mark that the machine was given before. */
import type { NodeId } from '../base/ids.ts'
import { fromOldPlan } from '../old-formats/plan.ts'
import { departedOf, type Plan } from '../plan/plan.ts'

/** Level 15 keeps a mark only as long as the history has the removal. */
export const MARK_FORGOTTEN = 'forgotten'

/**
 * The mark with which a person removed the node. Null until the removal is complete, when neither the voters nor the
 * datastore count it; and null if it was removed without one, given up as dead, replaced or revoked.
 */
export function resetMarkOf(plan: Plan, id: NodeId): string | null {
  const left = departedOf(fromOldPlan(plan), id)
  if (left?.why !== 'removed') return null
  return (
    left.reset ?? (plan.history.some(({ node, by }) => node === id && by !== null) ? null : MARK_FORGOTTEN)
  )
}
