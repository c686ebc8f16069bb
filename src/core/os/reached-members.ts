/**
 * Detects that a new OS image has broken the network of a cluster's only server (rule 17 of docs/protocol.md). Other
 * machines detect a broken network by losing their leader. A single server is its own majority and stays the leader
 * without a network, so it needs a different check.
 *
 * Before its reboot, the server saves which members are reachable. After the reboot, it keeps the new image only once
 * it has received a message from another member. The check is skipped if no member was reachable before. If no list was
 * saved, for example because an earlier release was running, all members count as previously reachable.
 */
import { sameItems } from '../base/codec.ts'
import type { NodeId } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { planOf } from '../consensus/voters.ts'
import { downtimeMs } from '../membership/downtime.ts'
import { osRolloutStepOf } from '../plan/os.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

/** A member counts as reached until it has been unreachable for this long, so that a reconnect does not hide it. */
const ABSENT_AFTER_MS = 60_000

/** Returns the other members if this node is the only server, and otherwise none. */
function agentsOfOnlyServer({ id }: NodeState, { voters, members }: Plan): NodeId[] {
  if (voters.length > 1 || !voters.includes(id)) return []
  return members.map((member) => member.id).filter((memberId) => memberId !== id)
}

function savedReachedMembers(
  { os: { reached } }: NodeState,
  { era: generation }: Plan,
  stepId: number,
): readonly NodeId[] | null {
  return reached?.era === generation && reached.attempt === stepId ? reached.members : null
}

export function saveReachedMembers({ state, now, effects }: Step): void {
  const plan = planOf(state)
  // Save the list only if the slots have been read and show no trial boot, which means before the reboot.
  if (plan === null || state.os.observed?.trial !== null) return
  const rolloutStep = osRolloutStepOf(plan, state.id)
  if (rolloutStep === null) return

  const agents = agentsOfOnlyServer(state, plan)
  if (agents.length === 0) return

  const members = agents.filter((id) => (downtimeMs(state, id, now) ?? 0) < ABSENT_AFTER_MS)
  const savedMembers = savedReachedMembers(state, plan, rolloutStep.attempt)
  if (savedMembers !== null && sameItems(savedMembers, members)) return

  const reached = { era: plan.era, attempt: rolloutStep.attempt, members }
  state.os.reached = reached
  effects.push({ kind: 'reached-members', reached })
}

/** Whether this node is the only server, and has not heard from any member since its trial boot although it should. */
export function isCutOffFromAgents(state: NodeState): boolean {
  const plan = planOf(state)
  const stepId = state.os.observed?.trial ?? null
  if (plan === null || stepId === null) return false

  const agents = agentsOfOnlyServer(state, plan)
  if (agents.some((id) => state.lastSeen.has(id))) return false

  const reachedBeforeReboot = savedReachedMembers(state, plan, stepId) ?? agents
  return agents.some((id) => reachedBeforeReboot.includes(id))
}
