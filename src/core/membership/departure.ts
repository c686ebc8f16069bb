/**
 * Handles removed nodes (rule 10 of docs/protocol.md). Members reject their requests, and send them the plan that
 * removed them.
 */

import type { Millis, NodeId } from '../base/ids.ts'
import { deadlineAfter, type Step, send } from '../base/step.ts'
import { DISCOVERY_GRACE_MS, REMOVED_NOTIFY_INTERVAL_MS } from '../base/timing.ts'
import { committedOf, generationOf, planOf } from '../consensus/voters.ts'
import { mayRejoin } from '../plan/changes/admission.ts'
import { departedOf, memberOf } from '../plan/plan.ts'
import type { Message } from '../protocol.ts'
import type { NodeState } from '../state.ts'

const hasDeparted = (state: NodeState, id: NodeId): boolean => {
  const plan = planOf(state)
  return plan !== null && departedOf(plan, id) !== undefined
}

/**
 * Whether to handle a message. A removed node is normally just told of its removal. It may still transfer leadership,
 * fetch what it needs to verify the removal, and ask to rejoin if it was removed for being unreachable.
 */
export function acceptsMessageFrom(step: Step, from: NodeId, message: Message): boolean {
  const isHarmless = message.kind === 'resign' || message.kind === 'genesis.pull'
  if (!hasDeparted(step.state, from) || isHarmless || asksForGeneration(step.state, message)) return true

  const plan = planOf(step.state)
  if (message.kind === 'join' && plan !== null && mayRejoin(plan, from)) return true
  notifyRemoved(step, from)
  return false
}

/**
 * Whether the message shows that its sender may have missed a disaster recovery (`muster recover`). Such messages are
 * handled even if the sender was removed from the cluster. The sender needs the details of the recovery to verify later
 * plans, including the plan that removed it.
 */
const asksForGeneration = (state: NodeState, message: Message): boolean =>
  message.kind === 'era.pull' ||
  (message.kind === 'digest' && (message.era ?? state.genesisId) !== generationOf(state))

export function notifyRemoved(step: Step, to: NodeId): void {
  const { state, now } = step
  const committed = committedOf(state)
  const { nextRemovalNotificationAt: nextNotificationAt } = state.admission
  if (committed === null || !hasDeparted(state, to) || now < (nextNotificationAt.get(to) ?? now)) return

  nextNotificationAt.set(to, deadlineAfter(step, REMOVED_NOTIFY_INTERVAL_MS))
  send(step, to, { kind: 'plan.share', certified: committed })
}

/** Tells the host layer to block the revoked nodes if the list has changed, or if one of them has just connected. */
export function disconnectRevoked(step: Step, connectedPeer: NodeId | null = null): void {
  const { state } = step
  const plan = planOf(state)
  if (plan === null) return
  if (plan.departed.length === 0 && state.lastSpecs.blockedPeers === '') return

  const revokedIds = plan.departed.filter(({ why: reason }) => reason === 'revoked').map(({ id }) => id)
  const revokedText = revokedIds.join()
  if (
    revokedText === state.lastSpecs.blockedPeers &&
    (connectedPeer === null || !revokedIds.includes(connectedPeer))
  ) {
    return
  }

  state.lastSpecs.blockedPeers = revokedText
  // Send the plan before disconnecting, so that the node learns that it was revoked.
  const committed = committedOf(state)
  for (const id of connectedPeer === null ? revokedIds : []) {
    if (committed !== null && state.links.has(id)) {
      send(step, id, { kind: 'plan.share', certified: committed })
    }
  }
  step.effects.push({ kind: 'block-peers', peers: revokedIds })
}

/**
 * Asks the leader to remove this agent before a reset, so that its old identity does not stay listed. The agent must
 * have run long enough without finding a clone, because resetting a copy must not remove the original.
 */
export function requestLeave(step: Step): void {
  const { state, now } = step
  const plan = planOf(state)
  const { leader } = state.replication
  if (plan !== null && leader !== null && mayLeave(state, now)) {
    send(step, leader, { kind: 'leave', era: plan.era })
  }
}

export function mayLeave(state: NodeState, now: Millis): boolean {
  const plan = planOf(state)
  const { leader } = state.replication
  if (plan === null || leader === null || state.blocked !== null) return false
  return memberOf(plan, state.id)?.role === 'agent' && now - state.startedAt >= DISCOVERY_GRACE_MS
}
