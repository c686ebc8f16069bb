/**
 * Distributes committed versions of the cluster state (the plan). A node acts only on a committed version, and never
 * goes back to an earlier one (rule 3 of docs/protocol.md).
 */

import type { NodeId } from '../base/ids.ts'
import { log, persist, refuse, type Step, send } from '../base/step.ts'
import { GOSSIP_FANOUT, IDLE_MEMBER_HEARTBEAT_MS, PLANS_REMEMBERED } from '../base/timing.ts'
import { announce } from '../gossip/gossip.ts'
import { applyCause } from '../plan/changes.ts'
import { keepPatch, patched, patchTo } from '../plan/patch.ts'
import { type CertifiedPlan, memberOf, type Plan, planHashOf, verifyCertifiedPlan } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import { leaveTermBehind } from './election.ts'
import { memberHeartbeatMs } from './heartbeat-timing.ts'
import { beginRecall, checkForgottenEntry, keepSignatures } from './recall.ts'
import { blockIfRemoved } from './removed.ts'
import { becomeIdle, enterTerm } from './roles.ts'
import type { PlanEntry } from './state.ts'
import { certifiedOf, generationOf, isAfter, isLargeCluster, isMember, isOldCopy, isVoter } from './voters.ts'

export function handlePlanPull(step: Step, from: NodeId, message: MessageOf<'plan.pull'>): void {
  const certified = certifiedOf(step.state)
  if (certified === null || message.era !== generationOf(step.state) || certified.index <= message.index) {
    return
  }
  sharePlan(step, from, message.index)
}

/** Requests the peer's plan if it is newer than the local plan. Returns whether a request was sent. */
export function pullNewer(step: Step, from: NodeId, index: number): boolean {
  const certified = certifiedOf(step.state)
  if (certified === null || index <= certified.index) return false
  send(step, from, { kind: 'plan.pull', era: certified.plan.era, index: certified.index })
  return true
}

/** Sends the plan to a peer. In large clusters, an agent gets only a diff against the version that it has (`known`). */
export function sharePlan(step: Step, to: NodeId, known: number): void {
  const { state, crypto } = step
  const certified = certifiedOf(state)
  if (certified === null) return
  const { plan, ...proof } = certified
  const base = state.formerPlans.find(({ index }) => index === known && index > 0)
  const isPatched = base !== undefined && !plan.voters.includes(to)
  const patch = isPatched ? patchTo(crypto, base.plan, base.index, plan) : null
  if (patch === null) send(step, to, { kind: 'plan.share', certified })
  else send(step, to, { kind: 'plan.patch', certified: proof, patch })
}

export function handlePlanPatch(step: Step, from: NodeId, message: MessageOf<'plan.patch'>): void {
  const own = certifiedOf(step.state)
  const { certified, patch } = message
  const { era } = patch.rest
  if (own === null || era !== generationOf(step.state) || certified.index <= own.index) return
  if (patch.base === planHashOf(step.crypto, own.plan)) {
    const plan = patched(own.plan, patch)
    keepPatch(plan, patch)
    verifyAndAdopt(step, from, { ...certified, plan })
  } else {
    send(step, from, { kind: 'plan.pull', era, index: patch.baseIndex === own.index ? 0 : own.index })
  }
}

export function handlePlanShare(step: Step, from: NodeId, message: MessageOf<'plan.share'>): void {
  verifyAndAdopt(step, from, message.certified)
}

/** Verifies and adopts a received plan. The sender need not be trusted, because the plan carries signatures. */
function verifyAndAdopt(step: Step, from: NodeId, certified: CertifiedPlan): void {
  const { state, crypto } = step
  const { root } = state
  const own = certifiedOf(state)
  if (root === null || own === null) return
  if (certified.index < own.index) return
  const same = planHashOf(crypto, certified.plan) === planHashOf(crypto, own.plan)
  if (certified.index === own.index && same) return
  if (!verifyCertifiedPlan(crypto, root, certified)) {
    refuse(step, from, 'plan', 'its signatures and chain do not prove it')
    return
  }
  checkForgottenEntry(step, certified)
  if (isOldCopy(state)) {
    // This node must not use the received plan, because its disk was restored from an old copy. Still record who signed
    // the plan, because other servers rely on such records to detect that their own disks are outdated.
    keepSignatures(step, certified)
    return
  }
  if (certified.index === own.index) {
    enterConflict(
      step,
      `the servers have committed two conflicting versions of the cluster state, both at index ${own.index}`,
    )
    return
  }
  adoptCertified(step, certified)
  // Tell a few peers about the new plan, in case they do not hear of it from the leader soon. That is likely if this
  // node did not get it from the leader either, or if the cluster is so large that heartbeats are infrequent.
  if (from !== state.replication.leader || memberHeartbeatMs(state) > IDLE_MEMBER_HEARTBEAT_MS) {
    announce(step, GOSSIP_FANOUT)
  }
}

function enterConflict(step: Step, message: string): void {
  if (step.state.blocked !== null) return
  step.state.blocked = {
    code: 'plan.conflict',
    message,
    hint: 'a server’s disk was restored or copied: compare `muster history` on all servers before you change anything',
  }
  log(step, 'warn', 'plan.conflict', { message })
  becomeIdle(step, 'blocked')
}

export function adoptCertified(step: Step, certified: CertifiedPlan): void {
  const { state } = step
  const { durable, replication } = state
  const { voting } = durable
  const wasVoter = isVoter(state)
  const carried = rebaseEntry(step, voting.accepted, durable.certified, certified)
  if (carried === 'lost') {
    enterConflict(
      step,
      `the entry signed at ${voting.accepted?.index} does not continue the plan at ${certified.index}`,
    )
    return
  }
  persist(step, { certified, voting: { ...voting, accepted: carried } })
  if (durable.certified !== null && isLargeCluster(certified.plan)) {
    state.formerPlans = [...state.formerPlans, durable.certified].slice(-PLANS_REMEMBERED)
  }
  keepSignatures(step, certified)
  blockIfRemoved(step)
  // A committed entry proves that its term had a leader, so this node must leave any earlier term.
  if (certified.term > voting.term) enterTerm(step, certified.term)
  if (replication.leadership === null) leaveTermBehind(step, certified.term)
  log(step, 'info', 'plan.certified', {
    term: certified.term,
    index: certified.index,
    cause: certified.plan.history.at(-1)?.cause ?? null,
  })
  if (
    durable.certified !== null &&
    memberOf(durable.certified.plan, state.id) === undefined &&
    isMember(state)
  ) {
    state.heartbeats.nextAt = step.now
  }
  const { leadership } = replication
  // Drop the leader's pending entry, because it is based on the cluster state that has just been superseded.
  if (leadership !== null) leadership.pending = null
  // This node has just become a voter. Before it votes, check that its disk was not restored from an old copy.
  if (!wasVoter && isVoter(state)) beginRecall(step)
  if (replication.role !== 'idle' && !isVoter(state)) becomeIdle(step, 'no longer a voter')
}

/**
 * Removes the changes that have just been committed from this server's uncommitted Raft log entry. Returns null if the
 * committed plan supersedes the whole entry, and 'lost' if it conflicts with the entry.
 */
function rebaseEntry(
  step: Step,
  accepted: PlanEntry | null,
  before: CertifiedPlan | null,
  certified: CertifiedPlan,
): PlanEntry | null | 'lost' {
  if (accepted === null || before === null || !isAfter(accepted, certified)) return null
  const { crypto } = step
  const target = planHashOf(crypto, certified.plan)
  let plan: Plan | null = before.plan
  for (let i = 0; i <= accepted.causes.length; i++) {
    if (plan === null) break
    if (planHashOf(crypto, plan) === target) {
      return { ...accepted, base: target, causes: accepted.causes.slice(i) }
    }
    const cause = accepted.causes[i]
    if (cause !== undefined) plan = applyCause(crypto, plan, cause)
  }
  return 'lost'
}
