/** How members treat a removed node (rule 10): nobody serves it, and it is told why. */

import type { Millis, NodeId } from '../base/ids.ts'
import { after, type Step, send } from '../base/step.ts'
import { DISCOVERY_MS, REMOVED_TOLD_MS } from '../base/timing.ts'
import { certifiedOf, generationOf, planOf } from '../consensus/voters.ts'
import { mayComeBack } from '../plan/changes/admission.ts'
import { departedOf, memberOf } from '../plan/plan.ts'
import type { Message } from '../protocol.ts'
import type { NodeState } from '../state.ts'

const isOut = (state: NodeState, id: NodeId): boolean => {
  const plan = planOf(state)
  return plan !== null && departedOf(plan, id) !== undefined
}

/**
 * Whatever a removed node asks, it gets the plan that says so. Exceptions: a leader that leaves names its
 * successor; a machine that missed the founding needs the genesis to read the plan; a replaced server asks to
 * be taken back.
 */
export function mayHear(step: Step, from: NodeId, message: Message): boolean {
  const isHarmless = message.kind === 'resign' || message.kind === 'genesis.pull'
  if (!isOut(step.state, from) || isHarmless || asksForGeneration(step.state, message)) return true
  const plan = planOf(step.state)
  if (message.kind === 'join' && plan !== null && mayComeBack(plan, from)) return true
  tellRemoved(step, from)
  return false
}

/** A node of another era may be a member there, and must hear of this era first. */
const asksForGeneration = (state: NodeState, message: Message): boolean =>
  message.kind === 'era.pull' ||
  (message.kind === 'digest' && (message.era ?? state.genesisId) !== generationOf(state))

export function tellRemoved(step: Step, to: NodeId): void {
  const { state, now } = step
  const certified = certifiedOf(state)
  const { toldOut } = state.admission
  if (certified === null || !isOut(state, to) || now < (toldOut.get(to) ?? now)) return
  toldOut.set(to, after(step, REMOVED_TOLD_MS))
  send(step, to, { kind: 'plan.share', certified })
}

export function disconnectRevoked(step: Step, connected: NodeId | null = null): void {
  const { state } = step
  const plan = planOf(state)
  if (plan === null) return
  if (plan.departed.length === 0 && state.lastOrders.shunned === '') return
  const peers = plan.departed.filter(({ why }) => why === 'revoked').map(({ id }) => id)
  const text = peers.join()
  if (text === state.lastOrders.shunned && (connected === null || !peers.includes(connected))) return
  state.lastOrders.shunned = text
  // Without this last message a revoked node would never know why nobody answers.
  const certified = certifiedOf(state)
  for (const id of connected === null ? peers : [])
    if (certified !== null && state.links.has(id)) send(step, id, { kind: 'plan.share', certified })
  step.effects.push({ kind: 'shun', peers })
}

/**
 * A reset machine comes back as another node, and its old self would stay in every list. Only an agent asks,
 * and only after DISCOVERY_MS without a clone: resetting a copied disk must not remove the original.
 */
export function askToLeave(step: Step): void {
  const { state, now } = step
  const plan = planOf(state)
  const { leader } = state.replication
  if (plan !== null && leader !== null && mayLeave(state, now))
    send(step, leader, { kind: 'leave', era: plan.era })
}

export function mayLeave(state: NodeState, now: Millis): boolean {
  const plan = planOf(state)
  const { leader } = state.replication
  if (plan === null || leader === null || state.blocked !== null) return false
  return memberOf(plan, state.id)?.role === 'agent' && now - state.startedAt >= DISCOVERY_MS
}
