/**
 * Replicates the plan among the servers. This is Raft, except that each entry holds the whole state, as in CASPaxos.
 *
 * An entry lists the changes (`causes`) since a committed plan (`base`). Each voter computes the new plan itself, and
 * signs its hash and position (term, index). The signatures of a majority commit the entry.
 *
 * Voters sign an entry only in its own term. A new leader first re-proposes any uncommitted entry that it has signed.
 * Each term has at most one pending entry at a time.
 *
 * The messages are `offer` (the leader's entry), `signed` (a voter's signature) and `certify` (the commit). In the
 * plan, `act` is the disruption lock.
 */

import { sameItems, sortedBy } from '../base/codec.ts'
import type { Statement } from '../base/crypto.ts'
import type { NodeId } from '../base/ids.ts'
import {
  type Deadline,
  deadlineAfter,
  log,
  logRejectedMessage,
  NEVER,
  persist,
  type Step,
  send,
  sendAll,
  wallNow,
} from '../base/step.ts'
import {
  ADMISSION_BATCH_INTERVAL_MS,
  CHANGES_PER_ENTRY_MAX,
  PUSH_PEERS_MAX,
  REPLICATION_RETRY_INTERVAL_MS,
  SECOND_VOTER_TIMEOUT_MS,
} from '../base/timing.ts'
import { basisError } from '../plan/basis.ts'
import type { PlanChange } from '../plan/change-schema.ts'
import { firstIndexForCommand } from '../plan/changes/commands.ts'
import { applyChange, applyChanges } from '../plan/changes.ts'
import { everyVoter, type JointConfig, voteOutcome } from '../plan/joint-config.ts'
import {
  type CommittedPlan,
  computePlanHash,
  hasQuorumSignatures,
  type Plan,
  type PlanSignature,
  planStatement,
} from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { publishLeaderRecord } from './dht.ts'
import {
  beginReplication,
  checkQuorum,
  electionDeadlines,
  followLeader,
  quorumShortfallWithoutVoter,
  recordVoterAck,
  tickElection,
} from './election.ts'
import { adoptCommittedPlan, pullPlanIfNewer, sharePlan } from './plan-sync.ts'
import { becomeIdle } from './roles.ts'
import { isCheckingForStaleDisk, markSignedSinceStartup, rememberSignedEntry } from './stale-disk-check.ts'
import type { Leadership, PlanEntry } from './state.ts'
import { catchUpTerm } from './terms.ts'
import {
  committedOf,
  generationOf,
  isAfter,
  isChainFull,
  isLargeCluster,
  planOf,
  voterChainAfter,
} from './voters.ts'

export function tickReplication(step: Step): void {
  const { state, now } = step
  const { replication } = state
  const { leadership } = replication

  if (state.blocked !== null) {
    becomeIdle(step, 'blocked')
    return
  }

  if (leadership !== null) {
    checkQuorum(step)
    if (replication.leadership === null) return
    withdrawUnsigned(step, leadership)
    appendNext(step)
    if (leadership.pending !== null && now >= leadership.pending.retryAt) sendAppend(step, leadership.pending)
    if (now >= leadership.publishAt) publishLeaderRecord(step, leadership)
    return
  }

  tickElection(step)
  // A single server wins its election immediately, so it may now be the leader and able to append queued plan changes.
  appendNext(step)
}

/** Queues a plan change for replication. Does nothing unless this node is the leader. */
export function propose(step: Step, change: PlanChange['what']): void {
  const { leadership } = step.state.replication
  if (leadership === null) return
  leadership.queue.push(change)
  appendNext(step)
}

/** Whether a matching change is queued or is in the pending entry. */
export const isProposed = (state: NodeState, predicate: (change: PlanChange['what']) => boolean): boolean => {
  const { leadership } = state.replication
  if (leadership === null) return false
  return (
    leadership.queue.some(predicate) ||
    (leadership.pending?.entry.causes.some((loggedChange) => predicate(loggedChange.what)) ?? false)
  )
}

export const isQueueFull = (state: NodeState): boolean =>
  (state.replication.leadership?.queue.length ?? 0) >= CHANGES_PER_ENTRY_MAX

/** Offers the next log entry to the voters, unless an entry is still pending or there is nothing to commit. */
function appendNext(step: Step): void {
  const { state } = step
  const { leadership } = state.replication
  const committed = committedOf(state)
  if (leadership === null || leadership.pending !== null || committed === null) return

  const { voting } = state.durable
  if (voting.accepted === null && (leadership.queue.length === 0 || isBatching(step, leadership))) return

  const entry = buildEntry(step, leadership, committed)
  if (entry.causes.length === 0) return
  offerEntry(step, leadership, committed, entry)
}

/** Builds an entry from the uncommitted changes that this node has signed, and as many queued changes as may follow. */
function buildEntry(step: Step, leadership: Leadership, committed: CommittedPlan): PlanEntry {
  const { state, crypto } = step
  const { voting } = state.durable

  const unusedIndex = Math.max(committed.index, voting.accepted?.index ?? 0, leadership.withdrawnIndex) + 1
  const loggedChanges: PlanChange[] = [...(voting.accepted?.causes ?? [])]
  let plan = voting.accepted?.plan ?? committed.plan
  const index = Math.max(unusedIndex, firstIndexForCommand(plan))
  const wallTime = wallNow(step)

  while (loggedChanges.length < CHANGES_PER_ENTRY_MAX) {
    const change = leadership.queue[0]
    if (change === undefined) break

    const loggedChange: PlanChange = { what: change, by: state.id, term: voting.term, index, at: wallTime }
    const nextPlan = tryChange(step, plan, loggedChange, loggedChanges.length === 0)
    if (nextPlan === 'later') break

    leadership.queue.shift()
    if (
      nextPlan === null ||
      exceedsVoterChanges(committed, plan, nextPlan, change) ||
      losesQuorum(step, plan, nextPlan)
    ) {
      log(step, 'debug', 'plan.cause-dropped', { cause: change.kind })
      continue
    }

    const endsEntry = changesVoters(plan, nextPlan)
    plan = nextPlan
    loggedChanges.push(loggedChange)
    if (endsEntry) break
  }

  return {
    term: voting.term,
    index,
    base: computePlanHash(crypto, committed.plan),
    plan,
    causes: loggedChanges,
  }
}

/** Applies a queued change. Returns `later` if the change must wait for another entry, and null if it is invalid. */
function tryChange(
  { state, crypto }: Step,
  plan: Plan,
  cause: PlanChange,
  isFirstInEntry: boolean,
): Plan | 'later' | null {
  const { what: change, index } = cause
  if (change.kind === 'command') {
    const basis = state.proposals.get(change.ordered.id)?.basis
    // A command with a basis is checked against a committed plan, so it waits for earlier changes (rule 23).
    if (basis !== undefined && !isFirstInEntry) return 'later'
    if (index < firstIndexForCommand(plan)) return 'later'
    if (basisError(plan, basis) !== null) return null
  }

  const nextPlan = applyChange(crypto, plan, cause)
  // Give each change of the voters its own log entry, because two such changes in one entry are unsafe.
  if (nextPlan !== null && changesVoters(plan, nextPlan) && !isFirstInEntry) return 'later'
  return nextPlan
}

const changesVoters = (plan: Plan, nextPlan: Plan): boolean => !sameItems(nextPlan.voters, plan.voters)

/** The set of servers may change only VOTER_CHANGES_MAX times. After that, only a removal in progress may finish. */
function exceedsVoterChanges(
  committed: CommittedPlan,
  plan: Plan,
  nextPlan: Plan,
  change: PlanChange['what'],
): boolean {
  if (!isChainFull(committed) || change.kind === 'left') return false
  return changesVoters(plan, nextPlan) || leavingNode(plan, nextPlan) !== null
}

/** Whether `nextPlan` removes a server without which the other servers would not form a quorum. */
function losesQuorum({ state, now }: Step, plan: Plan, nextPlan: Plan): boolean {
  const leaving = leavingNode(plan, nextPlan)
  return leaving !== null && quorumShortfallWithoutVoter(state, plan, leaving, now) !== null
}

function offerEntry(step: Step, leadership: Leadership, committed: CommittedPlan, entry: PlanEntry): void {
  const { state, now } = step
  const addsSecondVoter = mustNewVoterSignFirst(committed, entry)
  leadership.pending = {
    entry,
    config: buildJointConfig(state, entry),
    signatures: addsSecondVoter ? new Map() : new Map([[state.id, acceptEntry(step, entry)]]),
    retryAt: now,
    withdrawAt: addsSecondVoter ? deadlineAfter(step, SECOND_VOTER_TIMEOUT_MS) : null,
  }

  log(step, 'debug', 'plan.offered', { term: entry.term, index: entry.index })
  sendAppend(step, leadership.pending)
  countSignatures(step)
}

/** Returns the node that `nextPlan` starts to remove or drops from the voters, or null if there is none. */
function leavingNode({ act: lock, voters }: Plan, nextPlan: Plan): NodeId | null {
  if (nextPlan.act?.kind === 'remove' && nextPlan.act.attempt !== lock?.attempt) return nextPlan.act.node
  return voters.find((id) => !nextPlan.voters.includes(id)) ?? null
}

/**
 * Whether the entry grows the cluster from one voter to two. The new voter must then sign before the leader does. Once
 * the leader has signed, every commit needs both voters, so a failed new voter would block the cluster.
 */
const mustNewVoterSignFirst = (committed: CommittedPlan, { plan }: PlanEntry): boolean =>
  committed.plan.voters.length === 1 && plan.voters.length === 2

/**
 * Cancels the log entry that adds a second server if that server has not signed it within SECOND_VOTER_TIMEOUT_MS. The
 * entry cannot have been committed, because the leader signs it only after the new server.
 */
function withdrawUnsigned(step: Step, leadership: Leadership): void {
  const { pending } = leadership
  if (pending?.withdrawAt == null || step.now < pending.withdrawAt) return

  leadership.withdrawnIndex = pending.entry.index
  leadership.pending = null
  log(step, 'info', 'voters.withdrawn', { index: pending.entry.index })
}

/** Whether a log entry changes the set of voters more than once, which is unsafe (see docs/protocol.md). */
function changesVotersTwice(
  step: Step,
  committed: CommittedPlan,
  loggedChanges: readonly PlanChange[],
): boolean {
  let { plan } = committed
  let voterChangeCount = 0
  for (const loggedChange of loggedChanges) {
    const nextPlan = applyChange(step.crypto, plan, loggedChange)
    if (nextPlan === null) return true
    if (changesVoters(plan, nextPlan)) voterChangeCount += 1
    plan = nextPlan
  }
  return voterChangeCount > 1
}

/** Whether to delay queued admissions, so that a large cluster admits new nodes in batches. */
function isBatching({ state, now }: Step, { queue, admitAt }: Leadership): boolean {
  const plan = planOf(state)
  return plan !== null && isLargeCluster(plan) && now < admitAt && queue.every(({ kind }) => kind === 'admit')
}

/**
 * Persists and signs an entry. A voter must never sign two entries at the same position (rule 2 of docs/protocol.md).
 */
function acceptEntry(step: Step, entry: PlanEntry): Uint8Array {
  const { state, crypto } = step
  markSignedSinceStartup(state)
  persist(step, { voting: { ...state.durable.voting, accepted: entry } })
  return crypto.sign(entryStatement(step, entry))
}

function entryStatement(step: Step, entry: PlanEntry): Statement {
  const { state, crypto } = step
  const { era: generationId } = entry.plan
  const planHash = computePlanHash(crypto, entry.plan)
  return planStatement(crypto, generationId, buildJointConfig(state, entry), entry, planHash, entry.base)
}

const buildJointConfig = (state: NodeState, { plan }: PlanEntry): JointConfig => ({
  outgoing: committedOf(state)?.plan.voters ?? [],
  incoming: plan.voters,
})

function sendAppend(step: Step, pending: NonNullable<Leadership['pending']>): void {
  const { state, crypto } = step
  const { entry } = pending

  pending.retryAt = deadlineAfter(step, REPLICATION_RETRY_INTERVAL_MS)
  for (const id of everyVoter(pending.config)) {
    if (pending.signatures.has(id)) continue
    send(step, id, {
      kind: 'offer',
      era: entry.plan.era,
      term: entry.term,
      index: entry.index,
      plan: computePlanHash(crypto, entry.plan),
      base: entry.base,
      baseIndex: committedOf(state)?.index ?? 0,
      causes: entry.causes,
    })
  }
}

/** Verifies an entry that the leader offers by computing its plan, and replies with this node's signature. */
export function handleAppend(step: Step, from: NodeId, message: MessageOf<'offer'>): void {
  const { state, crypto } = step
  if (isCheckingForStaleDisk(state) || !followLeader(step, from, message.term)) return

  const committed = committedOf(state)
  if (committed === null || pullPlanIfNewer(step, from, message.baseIndex)) return
  if (message.base !== computePlanHash(crypto, committed.plan)) {
    send(step, from, { kind: 'plan.share', certified: committed })
    return
  }

  const { accepted } = state.durable.voting
  const position = { term: message.term, index: message.index }
  // The entry that this node has already signed at this position or a later one. Only a retransmission may match it.
  const signedEntry = accepted !== null && !isAfter(position, accepted) ? accepted : null
  if (
    signedEntry !== null &&
    (isAfter(signedEntry, position) || computePlanHash(crypto, signedEntry.plan) !== message.plan)
  ) {
    logRejectedMessage(step, from, 'offer', 'another entry was signed at this position or after it')
    return
  }

  const plan = signedEntry?.plan ?? applyChanges(crypto, committed.plan, message.causes)
  if (plan === null || computePlanHash(crypto, plan) !== message.plan || message.index <= committed.index) {
    logRejectedMessage(step, from, 'offer', 'its plan does not follow from its base and causes')
    return
  }

  if (state.replication.role === 'idle' && !plan.voters.includes(state.id)) return
  if (signedEntry === null && changesVotersTwice(step, committed, message.causes)) {
    logRejectedMessage(step, from, 'offer', 'it changes the voters twice')
    return
  }
  // An agent gets this far only if the log entry promotes it to server. It must then apply the Raft term rules before
  // it signs: reject an older term, or advance to a newer one.
  if (state.replication.role === 'idle' && !catchUpTerm(step, from, message)) return

  const entry: PlanEntry = signedEntry ?? { ...position, base: message.base, plan, causes: message.causes }
  const signature = acceptEntry(step, entry)
  if (state.replication.role === 'idle') beginReplication(step, false)

  send(step, from, {
    kind: 'signed',
    era: message.era,
    term: message.term,
    index: message.index,
    plan: message.plan,
    signature: { node: state.id, signature },
  })
}

export function handleAppended(step: Step, from: NodeId, message: MessageOf<'signed'>): void {
  const { state, crypto } = step
  const pending = state.replication.leadership?.pending
  if (pending == null || message.era !== generationOf(state)) return

  const { entry } = pending
  if (message.term !== entry.term || message.index !== entry.index) return

  const { signature } = message.signature
  if (
    !everyVoter(pending.config).includes(from) ||
    !crypto.verify(from, entryStatement(step, entry), signature)
  ) {
    logRejectedMessage(step, from, 'signed', 'not a voter’s signature over the entry')
    return
  }

  pending.signatures.set(from, signature)
  if (!pending.signatures.has(state.id)) pending.signatures.set(state.id, acceptEntry(step, entry))
  recordVoterAck(step, from)

  const { base, plan } = entry
  rememberSignedEntry(state, from, {
    before: [...pending.config.outgoing],
    voters: plan.voters,
    term: entry.term,
    index: entry.index,
    plan: message.plan,
    base,
    signature,
  })

  countSignatures(step)
}

/** Commits the pending entry once a majority has signed it, and tells the voters and agents. */
function countSignatures(step: Step): void {
  const { state } = step
  const { leadership } = state.replication
  const pending = leadership?.pending
  if (leadership == null || pending == null || voteOutcome(pending.config, pending.signatures) !== 'won') {
    return
  }

  const { entry } = pending
  const signatures = sortedBy(pending.signatures, ([id]) => id).map(([node, signature]) => ({
    node,
    signature,
  }))

  leadership.pending = null
  if (entry.causes.some(({ what: change }) => change.kind === 'admit')) {
    leadership.admitAt = deadlineAfter(step, ADMISSION_BATCH_INTERVAL_MS)
  }
  const voters = everyVoter(pending.config)
  const previous = committedOf(state)
  const committed = commitEntry(step, entry, signatures)

  const { term: inTerm, index } = entry
  const planHash = computePlanHash(step.crypto, entry.plan)
  sendAll(step, voters, {
    kind: 'certify',
    era: entry.plan.era,
    term: inTerm,
    index,
    plan: planHash,
    signatures,
  })

  // Send the new plan to the agents too, including those that this entry removes.
  const members = new Set([...(previous?.plan.members ?? []), ...committed.plan.members].map(({ id }) => id))
  const agents = [...members].filter((id) => !voters.includes(id))
  const connectedAgents = agents.filter((id) => state.links.has(id)).slice(0, PUSH_PEERS_MAX)
  for (const id of connectedAgents) sharePlan(step, id, previous?.index ?? 0)

  appendNext(step)
}

function commitEntry(step: Step, entry: PlanEntry, signatures: readonly PlanSignature[]): CommittedPlan {
  const { state } = step
  const previous = committedOf(state)
  const chain = previous === null ? [] : voterChainAfter(step, previous)
  const { plan, base, index } = entry
  const committed: CommittedPlan = { term: entry.term, index, base, plan, signatures: [...signatures], chain }
  adoptCommittedPlan(step, committed)
  return committed
}

export function handleCommit(step: Step, from: NodeId, message: MessageOf<'certify'>): void {
  const { state, crypto } = step
  const committed = committedOf(state)
  if (message.era !== generationOf(state) || committed === null || message.index <= committed.index) return

  const { accepted } = state.durable.voting
  const isSignedEntry =
    accepted !== null &&
    accepted.term === message.term &&
    accepted.index === message.index &&
    computePlanHash(crypto, accepted.plan) === message.plan

  if (!isSignedEntry) {
    send(step, from, { kind: 'plan.pull', era: message.era, index: committed.index })
    return
  }

  const { era: generationId } = accepted.plan
  const isValid = hasQuorumSignatures(
    crypto,
    generationId,
    buildJointConfig(state, accepted),
    accepted,
    message.plan,
    accepted.base,
    message.signatures,
  )
  if (isValid) commitEntry(step, accepted, message.signatures)
  else logRejectedMessage(step, from, 'certify', 'its signatures do not certify the entry')
}

export function replicationDeadlines(state: NodeState): Deadline[] {
  if (state.blocked !== null) return []
  const { leadership } = state.replication
  if (leadership === null) return electionDeadlines(state)
  // Raft's check-quorum is missing from these timers on purpose: it runs whenever the leader sends a heartbeat.
  return [
    { at: leadership.heartbeatAt, why: 'heartbeat' },
    { at: leadership.publishAt, why: 'leader record' },
    { at: leadership.pending?.retryAt ?? NEVER, why: 'offering the entry again' },
    { at: leadership.pending?.withdrawAt ?? NEVER, why: 'the second voter is silent' },
  ]
}
