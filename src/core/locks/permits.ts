/**
 * Requests and grants permits: signed approvals that the holder of the disruption lock needs from a majority of servers
 * before it drains, restarts or reboots. A permit is valid for one lock and one daemon process. The holder asks just
 * before it acts, so that a node with outdated cluster state, for example after a suspend, can do no harm.
 *
 * In the plan, `act` is the disruption lock, and `attempt` is its ID.
 */

import { statement } from '../base/codec.ts'
import type { Statement } from '../base/crypto.ts'
import { assertNever, type Digest, type Millis, type NodeId } from '../base/ids.ts'
import { deadlineAfter, log, logRejectedMessage, type Step, send } from '../base/step.ts'
import { PERMIT_RETRY_INTERVAL_MS, PERMIT_ROUND_TIMEOUT_MS, REBOOT_PERMIT_TTL_MS } from '../base/timing.ts'
import { isCheckingForStaleDisk } from '../consensus/stale-disk-check.ts'
import { generationOf, planOf } from '../consensus/voters.ts'
import { simpleConfig, voteOutcome } from '../plan/joint-config.ts'
import { restartsHolder } from '../plan/lock-kinds.ts'
import { isDatastoreInternal, isServer, nameOf, type Plan, type SelfExecutedLock } from '../plan/plan.ts'
import { quorumShortfallWithout } from '../plan/quorum.ts'
import { needsHealthyDatastore } from '../plan/rollback-restore.ts'
import { rolloutOf } from '../plan/rollout.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import type { LockState, LockStep } from './state.ts'

export const initialLockState = (now: Millis): LockState => ({
  firstSeen: null,
  permitRound: null,
  roundCount: 0,
  permittedLockId: null,
  permittedFor: 'begin',
  permittedAt: now,
  nextRequestAt: now,
  result: null,
  waitsSince: null,
  heldSince: null,
})

/** Returns the disruption lock if this node holds it. Returns null if the lock was taken to remove this node. */
export function localLock(state: NodeState): SelfExecutedLock | null {
  const lock = planOf(state)?.act ?? null
  return lock !== null && lock.kind !== 'remove' && lock.node === state.id ? lock : null
}

/** Whether this node holds the disruption lock, and a majority of the servers has approved its operation. */
export const isPermitted = (state: NodeState): boolean => {
  const lock = localLock(state)
  return lock !== null && state.locks.permittedLockId === lock.attempt
}

/** Whether this node has signed that it postpones the rollout step with this ID. */
export const hasDeclined = (
  { durable: { declined } }: NodeState,
  { era: generationId }: Plan,
  lockId: number,
): boolean => declined?.era === generationId && declined.attempt === lockId

type LockIdentity = Pick<SelfExecutedLock, 'kind' | 'node' | 'attempt'>

const permitStatement = (generationId: Digest, lock: LockIdentity, nonce: string): Statement =>
  statement('permit', generationId, lock.kind, lock.node, lock.attempt, nonce)

/** Asks the servers to approve `operation` until a majority has done so. Null withdraws the request. */
export function requestPermits(
  step: Step,
  plan: Plan,
  lock: SelfExecutedLock,
  operation: LockStep | null,
): void {
  const { locks: lockState } = step.state
  const { now } = step
  // The servers' approval of a reboot expires, because another server may have gone down since.
  const isExpired = operation === 'reboot' && now - lockState.permittedAt >= REBOOT_PERMIT_TTL_MS
  if (lockState.permittedLockId === lock.attempt && lockState.permittedFor === operation && !isExpired) return

  lockState.permittedLockId = null
  if (operation === null || lockState.permittedFor !== operation) lockState.permitRound = null
  if (operation === null) return

  lockState.permittedFor = operation
  if (
    lockState.permitRound === null ||
    lockState.permitRound.attempt !== lock.attempt ||
    now >= lockState.permitRound.until
  ) {
    lockState.permitRound = startPermitRound(step, lock)
    lockState.nextRequestAt = now
  }
  if (countPermits(step, plan, lock) || now < lockState.nextRequestAt) return

  lockState.nextRequestAt = deadlineAfter(step, PERMIT_RETRY_INTERVAL_MS)
  for (const voter of plan.voters) {
    if (lockState.permitRound.signers.has(voter)) continue
    send(step, voter, {
      kind: 'permit.ask',
      era: plan.era,
      act: lock.kind,
      attempt: lock.attempt,
      nonce: lockState.permitRound.nonce,
    })
  }
}

/**
 * Starts a new round of asking the servers for approval (permits). Only approvals from one short round count together,
 * because approvals given a minute apart do not prove that a majority agreed at any one moment.
 */
function startPermitRound(step: Step, lock: SelfExecutedLock): NonNullable<LockState['permitRound']> {
  const { state } = step
  state.locks.roundCount += 1
  return {
    attempt: lock.attempt,
    nonce: `${state.session}.${state.locks.roundCount}`,
    until: deadlineAfter(step, PERMIT_ROUND_TIMEOUT_MS),
    signers: new Set(mayPermit(state, lock) ? [state.id] : []),
  }
}

/**
 * Whether this server may approve the lock holder's operation. Both the committed state and any pending entry must show
 * the lock as held, so that a released lock is never approved. An operation that takes a server down also requires the
 * other servers to be a healthy majority, unless an operator accepted downtime (rule 6 of docs/protocol.md).
 */
function mayPermit(state: NodeState, lock: LockIdentity): boolean {
  if (state.blocked !== null || isCheckingForStaleDisk(state)) return false
  // Approve nothing while this server is about to reboot into its previous OS image (isolated.ts). Otherwise two
  // servers could be down at once.
  if (state.os.selfRollbackAt !== null) return false
  const { certified: committed, voting } = state.durable

  const showsLock = (plan: Plan | undefined): boolean =>
    plan?.act?.kind === lock.kind && plan.act.node === lock.node && plan.act.attempt === lock.attempt

  if (!showsLock(committed?.plan) || (voting.accepted !== null && !showsLock(voting.accepted.plan))) {
    return false
  }

  const isTakenDown = restartsHolder(lock.kind)
  return !isTakenDown || committed === null || mayGoDown(state, committed.plan, lock)
}

/** Whether this server agrees that the lock holder goes down. */
function mayGoDown(state: NodeState, plan: Plan, { node }: LockIdentity): boolean {
  const { id, distribution: observed } = state
  if (isDowntimeAccepted(plan)) return true

  // An agent may always go down, because it is not part of any quorum.
  if (!isServer(plan, node)) return true
  // The holder's own approval does not count, because the other servers must be a majority without it.
  if (node === id) return false
  if (!needsHealthyDatastore(plan, node)) return true
  if (!observed.healthy) return false
  return canDatastoreSpare(state, plan, node)
}

/** Whether the datastore keeps a healthy majority without the node, according to the local member. */
export function canDatastoreSpare({ distribution }: NodeState, plan: Plan, node: NodeId): boolean {
  if (!isDatastoreInternal(plan)) return true
  const members = distribution.members.filter(({ voter }) => voter)
  const datastore = members.map(({ name, healthy }) => ({ name, isHealthy: healthy }))
  return quorumShortfallWithout(nameOf(plan, node), { voters: null, datastore }) === null
}

/**
 * Whether the operator has accepted downtime for the operation that holds the lock, or else for the settings rollout.
 */
export function isDowntimeAccepted(plan: Plan): boolean {
  const { act: lock } = plan
  switch (lock?.kind) {
    case 'run':
      return lock.acceptDowntime
    case 'reboot':
      return rolloutOf(plan, 'image')?.acceptDowntime === true
    case undefined:
    case 'upgrade':
    case 'initialise':
    case 'join':
    case 'reset':
    case 'remove':
      return plan.rollout?.acceptDowntime === true
    default:
      return assertNever(lock)
  }
}

export function handlePermitRequest(step: Step, from: NodeId, message: MessageOf<'permit.ask'>): void {
  const { state } = step
  const lock: LockIdentity = { kind: message.act, node: from, attempt: message.attempt }
  if (message.era !== generationOf(state) || !mayPermit(state, lock)) {
    log(step, 'debug', 'permit.refused', { to: from, act: lock.kind, attempt: lock.attempt })
    return
  }

  const signature = step.crypto.sign(permitStatement(message.era, lock, message.nonce))
  send(step, from, { ...message, kind: 'permit', signature })
}

export function handlePermit(step: Step, from: NodeId, message: MessageOf<'permit'>): void {
  const { state } = step
  const lock = localLock(state)
  const plan = planOf(state)
  const { permitRound: round } = state.locks
  // Ignore a server's approval unless it is for the disruption lock that this node is currently asking to use.
  if (lock === null || plan === null || round?.attempt !== message.attempt) return

  // Silently ignore an approval that answers an earlier request or arrives too late.
  if (message.nonce !== round.nonce || step.now >= round.until) return
  const signedData = permitStatement(plan.era, lock, message.nonce)
  if (!plan.voters.includes(from) || !step.crypto.verify(from, signedData, message.signature)) {
    logRejectedMessage(step, from, 'permit', 'not a voter’s signature for this attempt')
    return
  }

  round.signers.add(from)
  countPermits(step, plan, lock)
}

/** Records the approval and returns true once a majority of the voters has signed in the current round. */
function countPermits(step: Step, plan: Plan, lock: SelfExecutedLock): boolean {
  const { locks: lockState } = step.state
  if (
    lockState.permitRound === null ||
    voteOutcome(simpleConfig(plan.voters), lockState.permitRound.signers) !== 'won'
  ) {
    return false
  }

  lockState.permittedLockId = lock.attempt
  lockState.permittedAt = step.now
  lockState.permitRound = null
  log(step, 'info', 'act.permitted', { act: lock.kind, attempt: lock.attempt })
  return true
}
