/**
 * Counts the token rotations that each unreachable member has missed (rule 32 of docs/protocol.md). The other members
 * keep only a few old network keys, and a member whose key they have dropped cannot connect to them.
 */
import type { NodeId } from '../base/ids.ts'
import type { Explanation } from '../base/problem.ts'
import { MISSED_ROTATIONS_MAX } from '../base/token.ts'
import { absentAgentsHint, formatAgentNames } from './deferral.ts'
import type { Plan } from './plan.ts'

const missedRotationCount = (plan: Plan, id: NodeId): number =>
  plan.missedRotations?.find(({ node }) => node === id)?.count ?? 0

/** Checks that the `absent` members can still connect after one more token rotation. */
export function missedRotationsError(plan: Plan, absent: readonly NodeId[]): Explanation | null {
  const membersAtLimit = absent.filter((id) => missedRotationCount(plan, id) >= MISSED_ROTATIONS_MAX)
  if (membersAtLimit.length === 0) return null
  return {
    message: `cannot rotate the tokens: ${formatAgentNames(plan, membersAtLimit)} missed the last ${MISSED_ROTATIONS_MAX} rotations, and may be unable to reconnect after another one`,
    hint: absentAgentsHint(plan, membersAtLimit),
  }
}

/** Counts a token rotation for the `absent` members, and resets the count of all others. */
export function countMissedRotation(plan: Plan, absent: readonly NodeId[]): Partial<Plan> {
  if (absent.length === 0 && plan.missedRotations === undefined) return {}
  return { missedRotations: absent.map((node) => ({ node, count: missedRotationCount(plan, node) + 1 })) }
}
