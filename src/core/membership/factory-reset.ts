/** Detects that a machine was removed for a factory reset, by the reset ID that the plan stores with the removal. */
import type { NodeId } from '../base/ids.ts'
import { fromOldPlan } from '../old-formats/plan.ts'
import { departedOf, type Plan } from '../plan/plan.ts'

/**
 * Means that it is unknown whether a machine was removed for a factory reset. At format level 15 only the cluster
 * history records that, and old history entries are deleted.
 */
export const RESET_ID_UNKNOWN = 'forgotten'

/**
 * Returns the ID of the factory reset for which a node was removed. Returns null while the removal is unfinished, and
 * if the node left for any other reason.
 */
export function factoryResetIdOf(plan: Plan, id: NodeId): string | null {
  const departure = departedOf(fromOldPlan(plan), id)
  if (departure?.why !== 'removed') return null
  return (
    departure.reset ??
    (plan.history.some(({ node, by }) => node === id && by !== null) ? null : RESET_ID_UNKNOWN)
  )
}
