/**
 * Requests and grants permits: signed approvals that the holder of the disruption lock needs from a majority of servers
 * before it drains, restarts or reboots. A permit is valid for one lock and one daemon process. The holder asks just
 * before it acts, so that a node with outdated cluster state, for example after a suspend, can do no harm.
 */

import { statement } from '../base/codec.ts'
import type { Statement } from '../base/crypto.ts'
import { assertNever, type Digest, type Millis, type NodeId } from '../base/ids.ts'
import { after, log, refuse, type Step, send } from '../base/step.ts'
import { PERMIT_RETRY_MS, PERMIT_ROUND_MS, REBOOT_PERMIT_MS } from '../base/timing.ts'
import { isRecalling } from '../consensus/recall.ts'
import { generationOf, planOf } from '../consensus/voters.ts'
import { simpleConfig, voteOutcome } from '../plan/joint-config.ts'
import { restartsHolder } from '../plan/lock-kinds.ts'
import { isDatastoreInternal, isServer, nameOf, type OwnLock, type Plan } from '../plan/plan.ts'
import { quorumLackWithout } from '../plan/quorum.ts'
import { needsHealthyDatastore } from '../plan/rollback-restore.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import type { LockState, LockStep } from './state.ts'

export const startLocks = (now: Millis): LockState => ({
  seen: null,
  asking: null,
  rounds: 0,
  permitted: null,
  permittedFor: 'begin',
  permittedAt: now,
  askAt: now,
  result: null,
  waitsSince: null,
  heldSince: null,
})

/** Returns the disruption lock if this node holds it. Returns null if the lock was taken to remove this node. */
export function ownLock(state: NodeState): OwnLock | null {
  const act = planOf(state)?.act ?? null
  return act !== null && act.kind !== 'remove' && act.node === state.id ? act : null
}

export const isPermitted = (state: NodeState): boolean => {
  const act = ownLock(state)
  return act !== null && state.acts.permitted === act.attempt
}

export const hasDeclined = ({ durable: { declined } }: NodeState, { era }: Plan, attempt: number): boolean =>
  declined?.era === era && declined.attempt === attempt

type LockIdentity = Pick<OwnLock, 'kind' | 'node' | 'attempt'>

const permitStatement = (era: Digest, act: LockIdentity, nonce: string): Statement =>
  statement('permit', era, act.kind, act.node, act.attempt, nonce)

export function askForPermits(step: Step, plan: Plan, act: OwnLock, wanted: LockStep | null): void {
  const { acts } = step.state
  const { now } = step
  // The servers' approval of a reboot expires, because another server may have gone down since.
  const isOld = wanted === 'reboot' && now - acts.permittedAt >= REBOOT_PERMIT_MS
  if (acts.permitted === act.attempt && acts.permittedFor === wanted && !isOld) return
  acts.permitted = null
  if (wanted === null || acts.permittedFor !== wanted) acts.asking = null
  if (wanted === null) return
  acts.permittedFor = wanted
  if (acts.asking === null || acts.asking.attempt !== act.attempt || now >= acts.asking.until) {
    acts.asking = startPermitRound(step, act)
    acts.askAt = now
  }
  if (countPermits(step, plan, act) || now < acts.askAt) return
  acts.askAt = after(step, PERMIT_RETRY_MS)
  for (const voter of plan.voters) {
    if (acts.asking.signers.has(voter)) continue
    send(step, voter, {
      kind: 'permit.ask',
      era: plan.era,
      act: act.kind,
      attempt: act.attempt,
      nonce: acts.asking.nonce,
    })
  }
}

/**
 * Starts a new round of asking the servers for approval (permits). Only approvals from one short round count together,
 * because approvals given a minute apart do not prove that a majority agreed at any one moment.
 */
function startPermitRound(step: Step, act: OwnLock): NonNullable<LockState['asking']> {
  const { state } = step
  state.acts.rounds += 1
  return {
    attempt: act.attempt,
    nonce: `${state.session}.${state.acts.rounds}`,
    until: after(step, PERMIT_ROUND_MS),
    signers: new Set(mayPermit(state, act) ? [state.id] : []),
  }
}

/**
 * Whether this server may approve the lock holder's operation. Both the committed state and any pending entry must show
 * the lock as held, so that a released lock is never approved. An operation that takes a server down also requires the
 * other servers to be a healthy majority, unless an operator accepted downtime (rule 6 of docs/protocol.md).
 */
function mayPermit(state: NodeState, act: LockIdentity): boolean {
  if (state.blocked !== null || isRecalling(state)) return false
  // Approve nothing while this server is about to reboot into its previous OS image (isolated.ts). Otherwise two
  // servers could be down at once.
  if (state.os.selfRollbackAt !== null) return false
  const { certified, voting } = state.durable

  const holds = (plan: Plan | undefined): boolean =>
    plan?.act?.kind === act.kind && plan.act.node === act.node && plan.act.attempt === act.attempt

  if (!holds(certified?.plan) || (voting.accepted !== null && !holds(voting.accepted.plan))) return false
  const isTakenDown = restartsHolder(act.kind)
  return !isTakenDown || certified === null || mayGoDown(state, certified.plan, act)
}

function mayGoDown(state: NodeState, plan: Plan, { node }: LockIdentity): boolean {
  const { id, distribution: facts } = state
  if (isDowntimeAccepted(plan)) return true
  // An agent may always go down, because it is not part of any quorum.
  if (!isServer(plan, node)) return true
  if (node === id) return false
  if (!needsHealthyDatastore(plan, node)) return true
  if (!facts.healthy) return false
  return canDatastoreSpare(state, plan, node)
}

export function canDatastoreSpare({ distribution }: NodeState, plan: Plan, node: NodeId): boolean {
  if (!isDatastoreInternal(plan)) return true
  const members = distribution.members.filter(({ voter }) => voter)
  const datastore = members.map(({ name, healthy }) => ({ name, isWell: healthy }))
  return quorumLackWithout(nameOf(plan, node), { voters: null, datastore }) === null
}

export function isDowntimeAccepted({ act, os, rollout }: Plan): boolean {
  switch (act?.kind) {
    case 'run':
      return act.acceptDowntime
    case 'reboot':
      return os?.policy.acceptDowntime === true
    case undefined:
    case 'upgrade':
    case 'initialise':
    case 'join':
    case 'reset':
    case 'remove':
      return rollout?.acceptDowntime === true
    default:
      return assertNever(act)
  }
}

export function handlePermitAsk(step: Step, from: NodeId, message: MessageOf<'permit.ask'>): void {
  const { state } = step
  const act: LockIdentity = { kind: message.act, node: from, attempt: message.attempt }
  if (message.era !== generationOf(state) || !mayPermit(state, act)) {
    log(step, 'debug', 'permit.refused', { to: from, act: act.kind, attempt: act.attempt })
    return
  }
  const signature = step.crypto.sign(permitStatement(message.era, act, message.nonce))
  send(step, from, { ...message, kind: 'permit', signature })
}

export function handlePermit(step: Step, from: NodeId, message: MessageOf<'permit'>): void {
  const { state } = step
  const act = ownLock(state)
  const plan = planOf(state)
  const { asking } = state.acts
  // Ignore a server's approval unless it is for the disruption lock that this node is currently asking to use.
  if (act === null || plan === null || asking?.attempt !== message.attempt) return
  // Silently ignore an approval that answers an earlier request or arrives too late.
  if (message.nonce !== asking.nonce || step.now >= asking.until) return
  const bytes = permitStatement(plan.era, act, message.nonce)
  if (!plan.voters.includes(from) || !step.crypto.verify(from, bytes, message.signature)) {
    refuse(step, from, 'permit', 'not a voter’s signature for this attempt')
    return
  }
  asking.signers.add(from)
  countPermits(step, plan, act)
}

function countPermits(step: Step, plan: Plan, act: OwnLock): boolean {
  const { acts } = step.state
  if (acts.asking === null || voteOutcome(simpleConfig(plan.voters), acts.asking.signers) !== 'won') {
    return false
  }
  acts.permitted = act.attempt
  acts.permittedAt = step.now
  acts.asking = null
  log(step, 'info', 'act.permitted', { act: act.kind, attempt: act.attempt })
  return true
}
