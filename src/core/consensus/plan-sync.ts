/**
 * Distributes committed versions of the cluster state (the plan). A node acts only on a committed version, and never
 * goes back to an earlier one (rule 3 of docs/protocol.md).
 *
 * `certified` is the stored and sent name of a committed plan with its signatures, and `era` is the ID of the cluster
 * generation.
 */

import type { NodeId } from '../base/ids.ts'
import { log, logRejectedMessage, persist, type Step, send } from '../base/step.ts'
import { GOSSIP_FANOUT, IDLE_MEMBER_HEARTBEAT_INTERVAL_MS, PREVIOUS_PLANS_MAX } from '../base/timing.ts'
import { announceState } from '../gossip/gossip.ts'
import { applyChange } from '../plan/changes.ts'
import { applyPlanPatch, cachedPatchBetween, cachePlanPatch } from '../plan/patch.ts'
import {
  type CommittedPlan,
  computePlanHash,
  memberOf,
  type Plan,
  verifyCommittedPlan,
} from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import { leaveTermBehind } from './election.ts'
import { memberHeartbeatMs } from './heartbeat-timing.ts'
import { blockIfRemoved } from './removed.ts'
import { becomeIdle, enterTerm } from './roles.ts'
import { beginStaleDiskCheck, checkForgottenEntry, rememberSignatures } from './stale-disk-check.ts'
import type { PlanEntry } from './state.ts'
import {
  committedOf,
  generationOf,
  hasStaleDisk,
  isAfter,
  isLargeCluster,
  isMember,
  isVoter,
} from './voters.ts'

export function handlePlanPull(step: Step, from: NodeId, message: MessageOf<'plan.pull'>): void {
  const committed = committedOf(step.state)
  if (committed === null || message.era !== generationOf(step.state) || committed.index <= message.index) {
    return
  }
  sharePlan(step, from, message.index)
}

/** Requests the peer's plan if it is newer than the local plan. Returns whether a request was sent. */
export function pullPlanIfNewer(step: Step, from: NodeId, index: number): boolean {
  const committed = committedOf(step.state)
  if (committed === null || index <= committed.index) return false
  send(step, from, { kind: 'plan.pull', era: committed.plan.era, index: committed.index })
  return true
}

/** Sends the plan to a peer. In large clusters, an agent gets only a diff against its version (`peerIndex`). */
export function sharePlan(step: Step, to: NodeId, peerIndex: number): void {
  const { state, crypto } = step
  const committed = committedOf(state)
  if (committed === null) return

  const { plan, ...proof } = committed
  const base = state.formerPlans.find(({ index }) => index === peerIndex && index > 0)
  const isPatched = base !== undefined && !plan.voters.includes(to)
  const patch = isPatched ? cachedPatchBetween(crypto, base.plan, base.index, plan) : null

  if (patch === null) send(step, to, { kind: 'plan.share', certified: committed })
  else send(step, to, { kind: 'plan.patch', certified: proof, patch })
}

export function handlePlanPatch(step: Step, from: NodeId, message: MessageOf<'plan.patch'>): void {
  const localPlan = committedOf(step.state)
  const { certified: committed, patch } = message
  const { era } = patch.rest
  if (localPlan === null || era !== generationOf(step.state) || committed.index <= localPlan.index) return

  if (patch.base === computePlanHash(step.crypto, localPlan.plan)) {
    const plan = applyPlanPatch(localPlan.plan, patch)
    cachePlanPatch(plan, patch)
    verifyAndAdopt(step, from, { ...committed, plan })
  } else {
    // The patch does not fit the local plan. If the indexes match nevertheless, request the whole plan with index 0.
    send(step, from, {
      kind: 'plan.pull',
      era,
      index: patch.baseIndex === localPlan.index ? 0 : localPlan.index,
    })
  }
}

export function handlePlanShare(step: Step, from: NodeId, message: MessageOf<'plan.share'>): void {
  verifyAndAdopt(step, from, message.certified)
}

/** Verifies and adopts a received plan. The sender need not be trusted, because the plan carries signatures. */
function verifyAndAdopt(step: Step, from: NodeId, committed: CommittedPlan): void {
  const { state, crypto } = step
  const { root } = state
  const localPlan = committedOf(state)
  if (root === null || localPlan === null) return

  if (committed.index < localPlan.index) return
  const isSamePlan = computePlanHash(crypto, committed.plan) === computePlanHash(crypto, localPlan.plan)
  if (committed.index === localPlan.index && isSamePlan) return

  if (!verifyCommittedPlan(crypto, root, committed)) {
    logRejectedMessage(step, from, 'plan', 'its signatures and chain do not prove it')
    return
  }

  checkForgottenEntry(step, committed)
  if (hasStaleDisk(state)) {
    // This node must not use the received plan, because its disk was restored from an old copy. Still record who signed
    // the plan, because other servers rely on such records to detect that their own disks are outdated.
    rememberSignatures(step, committed)
    return
  }

  if (committed.index === localPlan.index) {
    enterConflict(
      step,
      `the servers have committed two conflicting versions of the cluster state, both at index ${localPlan.index}`,
    )
    return
  }

  adoptCommittedPlan(step, committed)

  // Tell a few peers about the new plan, in case they do not hear of it from the leader soon. That is likely if this
  // node did not get it from the leader either, or if the cluster is so large that heartbeats are infrequent.
  if (from !== state.replication.leader || memberHeartbeatMs(state) > IDLE_MEMBER_HEARTBEAT_INTERVAL_MS) {
    announceState(step, GOSSIP_FANOUT)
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

/** Persists a verified, committed plan, and updates this node's term and role to match it. */
export function adoptCommittedPlan(step: Step, committed: CommittedPlan): void {
  const { state } = step
  const { durable, replication } = state
  const { voting } = durable
  const wasVoter = isVoter(state)

  const rebasedEntry = rebaseEntry(step, voting.accepted, durable.certified, committed)
  if (rebasedEntry === 'lost') {
    enterConflict(
      step,
      `the entry signed at ${voting.accepted?.index} does not continue the plan at ${committed.index}`,
    )
    return
  }

  persist(step, { certified: committed, voting: { ...voting, accepted: rebasedEntry } })
  if (durable.certified !== null && isLargeCluster(committed.plan)) {
    state.formerPlans = [...state.formerPlans, durable.certified].slice(-PREVIOUS_PLANS_MAX)
  }
  rememberSignatures(step, committed)
  blockIfRemoved(step)

  // A committed entry proves that its term had a leader, so this node must leave any earlier term.
  if (committed.term > voting.term) enterTerm(step, committed.term)
  if (replication.leadership === null) leaveTermBehind(step, committed.term)

  log(step, 'info', 'plan.certified', {
    term: committed.term,
    index: committed.index,
    cause: committed.plan.history.at(-1)?.cause ?? null,
  })

  // This node has just been admitted, so it sends its first heartbeat at once.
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
  if (!wasVoter && isVoter(state)) beginStaleDiskCheck(step)
  if (replication.role !== 'idle' && !isVoter(state)) becomeIdle(step, 'no longer a voter')
}

/**
 * Removes the changes that have just been committed from this server's uncommitted Raft log entry. Returns null if the
 * committed plan supersedes the whole entry, and 'lost' if it conflicts with the entry.
 */
function rebaseEntry(
  step: Step,
  accepted: PlanEntry | null,
  previous: CommittedPlan | null,
  committed: CommittedPlan,
): PlanEntry | null | 'lost' {
  if (accepted === null || previous === null || !isAfter(accepted, committed)) return null

  const { crypto } = step
  const committedHash = computePlanHash(crypto, committed.plan)
  let plan: Plan | null = previous.plan

  for (let i = 0; i <= accepted.causes.length; i++) {
    if (plan === null) break
    if (computePlanHash(crypto, plan) === committedHash) {
      return { ...accepted, base: committedHash, causes: accepted.causes.slice(i) }
    }
    const planChange = accepted.causes[i]
    if (planChange !== undefined) plan = applyChange(crypto, plan, planChange)
  }
  return 'lost'
}
