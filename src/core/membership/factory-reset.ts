/**
 * A factory reset is a removal whose reason begins with a mark that the machine was given before. The plan needs nothing
 * new for that, so servers of the previous release can decide it.
 */
import * as z from 'zod'
import type { NodeId } from '../base/ids.ts'
import { departedOf, type Plan } from '../plan/plan.ts'

export const resetMarkSchema = z.string().regex(/^[0-9a-f]{8}$/)

export const resetReason = (mark: string): string => `factory reset ${mark}`

export const isResetReason = (reason: string | null, mark: string | null): boolean =>
  reason !== null && mark !== null && reason.startsWith(resetReason(mark))

/**
 * Why a person removed the node. Null until the removal is complete, when neither the voters nor the datastore count
 * it; and null if it was given up as dead, replaced or revoked.
 */
export function removalReason(plan: Plan, id: NodeId): string | null {
  if (departedOf(plan, id)?.why !== 'removed') return null
  return plan.history.findLast(({ node, by }) => node === id && by !== null)?.by?.why ?? null
}
