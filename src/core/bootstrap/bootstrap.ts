/**
 * Forms the cluster. The first machines agree on one genesis by single-decree Paxos (Lamport, "Paxos Made Simple"),
 * knowing only the configured initial number of machines (`expect`). See docs/protocol.md for an example. Stored and
 * sent fields call this process `founding`.
 *
 * Any two quorums overlap, even if one machine more than that number takes part. Acceptors verify that a proposal is
 * consistent with the promises attached to it.
 */

import { nextBackOffMs } from '../base/back-off.ts'
import { sortedBy } from '../base/codec.ts'
import { compareText, type Digest, type Millis, type NodeId, type Term, term } from '../base/ids.ts'
import { BOOTSTRAP_MEMBERS_MAX, type NodeRecord } from '../base/record.ts'
import {
  type Deadline,
  deadlineAfter,
  jitter,
  log,
  logRejectedMessage,
  NEVER,
  persist,
  type Step,
  send,
} from '../base/step.ts'
import {
  BOOTSTRAP_BACKOFF_MAX_MS,
  BOOTSTRAP_BACKOFF_MS,
  BOOTSTRAP_GRACE_MS,
  BOOTSTRAP_RETRY_INTERVAL_MS,
  LATENCY_MEASUREMENT_TIMEOUT_MS,
  TERM_JUMP_MAX,
} from '../base/timing.ts'
import { latencyKnownAt } from '../consensus/latencies.ts'
import { isRecordFresh, mayTakePartInBootstrap } from '../gossip/gossip.ts'
import type { KnownRecord } from '../gossip/state.ts'
import { acceptanceStatement, bootstrapQuorum, computeGenesisId } from '../plan/genesis.ts'
import type { BootstrapPromise, MessageOf, Proposal, ProposalLayer } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import {
  bootstrapSlowdown,
  recordCandidacy,
  recordRetransmission,
  rivalCandidateDeadline,
  staggerDelayMs,
  termToExceed,
} from './candidates.ts'
import { discoveryEndsAt, votesNeeded } from './extra-machines.ts'
import {
  highestAccepted,
  isProposalExhausted,
  isValidPromise,
  newGenesis,
  promiseStatement,
  proposalError,
  proposalStatement,
  provesAccepted,
} from './proposal.ts'
import { type BootstrapRefusal, bootstrapRefusal } from './refusal.ts'
import type { BootstrapState, Candidacy } from './state.ts'

export const initialBootstrapState = (now: Millis): BootstrapState => ({
  candidacy: null,
  nextCandidacyAt: now,
  backoffMs: BOOTSTRAP_BACKOFF_MS,
  readySince: null,
  firstCandidacyAt: null,
  rivalAttemptAt: null,
  rivalRetransmittedAt: null,
  candidacyCounts: new Map(),
  problems: [],
  hasAccepted: false,
})

/** Returns the records of the nodes that may form the cluster, in the order in which they become candidates. */
export function eligibleBootstrapMembers(state: NodeState, now: Millis): NodeRecord[] {
  const { expect, founders: allowedMembers } = state.settings
  const eligible: KnownRecord[] = []

  for (const knownRecord of state.gossip.records.values()) {
    const { record } = knownRecord.signed
    const isEligible =
      (record.id === state.id ? mayTakePartInBootstrap(state) : record.founding) &&
      record.expect === expect &&
      (allowedMembers === null || allowedMembers.includes(record.id)) &&
      isRecordFresh(state, knownRecord, now)
    if (isEligible) eligible.push(knownRecord)
  }

  return eligible.sort((a, b) => compareText(a.rank, b.rank)).map((knownRecord) => knownRecord.signed.record)
}

// --- becoming a candidate ------------------------------------------------------------------------------

export function tickBootstrap(step: Step): void {
  const { state, now } = step
  const { bootstrap } = state

  // Once the nodes have agreed on a genesis, abandon this node's own attempt to form a cluster.
  if (state.durable.genesis !== null) {
    bootstrap.candidacy = null
    return
  }
  if (bootstrapRefusal(state, now) !== null) {
    bootstrap.candidacy = null
    resetWaits(bootstrap)
    return
  }

  if (bootstrap.candidacy !== null) {
    advanceCandidacy(step, bootstrap.candidacy)
    return
  }

  const dueAt = candidacyDueAt(state, now)
  if (dueAt !== null && now >= dueAt) startCandidacy(step)
}

function resetWaits(bootstrap: BootstrapState): void {
  bootstrap.readySince = null
  bootstrap.firstCandidacyAt = null
}

/**
 * Each newly found machine delays bootstrap by up to `settleMs`. Once there is a quorum, the total delay is limited to
 * this multiple of `settleMs`.
 */
const SETTLE_MULTIPLE_MAX = 6

/** Returns when this node should propose a new cluster, or null if it cannot do so yet. */
function candidacyDueAt(state: NodeState, now: Millis): Millis | null {
  const { bootstrap, settings } = state
  const eligible = eligibleBootstrapMembers(state, now)
  const rank = eligible.findIndex((record) => record.id === state.id)
  const quorum = bootstrapQuorum(settings.expect)
  if (rank < 0 || eligible.length < quorum || !mayPropose(state)) {
    resetWaits(bootstrap)
    return null
  }

  bootstrap.readySince ??= now
  // Each newly found machine delays bootstrap. Limit the total delay, so that fake nodes cannot block it forever.
  const latestAt = bootstrap.readySince + SETTLE_MULTIPLE_MAX * settings.settleMs
  const settledAt = Math.min(discoveryEndsAt(state, eligible.length), latestAt)

  // If another node is trying to form the cluster, wait for its attempt to time out. The nodes then start at staggered
  // times, so that their attempts do not collide.
  const slowdown = bootstrapSlowdown(eligible.length)
  const rounds = state.durable.founding.accepted?.layers.length ?? 0
  const rivalEndsAt = rivalCandidateDeadline(bootstrap, rounds, slowdown)
  const rankedAt =
    Math.max(bootstrap.readySince, settledAt, rivalEndsAt) + staggerDelayMs(eligible.slice(0, rank), slowdown)
  return Math.max(rankedAt, bootstrap.nextCandidacyAt, Math.min(latencyKnownAt(state), latestAt)) as Millis
}

/**
 * Whether this node may propose a new cluster. An agent-only node may only repeat another node's proposal that it has
 * accepted, because a cluster of its own choosing might have no server.
 */
function mayPropose({ claim, durable }: NodeState): boolean {
  const { accepted } = durable.founding
  return accepted === null ? claim.serverPreference !== 'never' : !isProposalExhausted(accepted)
}

function startCandidacy(step: Step): void {
  const { state } = step
  const { bootstrap, durable } = state

  const nextTerm = term(durable.founding.term + 1)
  bootstrap.firstCandidacyAt ??= step.now
  bootstrap.candidacy = {
    term: nextTerm,
    startedAt: step.now,
    promises: new Map(),
    proposals: new Map(),
    quorumAt: null,
    proposal: null,
    acceptances: new Map(),
    refusals: new Map(),
    retryAt: step.now,
    retryMs: BOOTSTRAP_RETRY_INTERVAL_MS,
  }

  log(step, 'info', 'founding.candidate', { term: nextTerm })
  dialVoters(step)
  const promise = makePromise(step, nextTerm, state.id)
  collectPromise(step, bootstrap.candidacy, promise, durable.founding.accepted)
  advanceCandidacy(step, bootstrap.candidacy)
}

/** In a large network, a candidate knows many machines only from gossip, so the host lacks their addresses. */
function dialVoters({ state, now, effects }: Step): void {
  const eligible = eligibleBootstrapMembers(state, now)
  if (bootstrapSlowdown(eligible.length) === 1) return

  for (const { id, addresses } of eligible) {
    if (id !== state.id && !state.links.has(id)) effects.push({ kind: 'dial', peer: id, addresses })
  }
}

/** Moves to the next Paxos phase if enough peers have answered, and resends the current requests when they are due. */
function advanceCandidacy(step: Step, candidacy: Candidacy): void {
  const { state, now } = step
  const eligibleIds = eligibleBootstrapMembers(state, now).map((record) => record.id)

  // The number of votes needed changes during a candidacy, as machines appear and vanish.
  if (candidacy.proposal !== null) {
    commitIfAccepted(step, candidacy)
  } else if (candidacy.promises.size < votesNeeded(state, eligibleIds.length, now)) {
    candidacy.quorumAt = null
  } else {
    candidacy.quorumAt ??= now
    const unansweredIds = eligibleIds.filter((id) => !candidacy.promises.has(id))
    if (now >= promiseDeadline(state, candidacy.quorumAt, unansweredIds)) propose(step, candidacy)
  }

  if (state.bootstrap.candidacy === null || now < candidacy.retryAt) return
  const retryMs = candidacy.retryMs * bootstrapSlowdown(eligibleIds.length)
  candidacy.retryAt = deadlineAfter(step, Math.min(retryMs, BOOTSTRAP_BACKOFF_MAX_MS))
  // Back off once this node has accepted a proposal for the new cluster, because the Paxos messages then carry that
  // large proposal. Resending it every 400 ms would congest a 32 kbit/s link until all replies arrive too late.
  if (state.durable.founding.accepted !== null) {
    candidacy.retryMs = nextBackOffMs(candidacy.retryMs, BOOTSTRAP_BACKOFF_MAX_MS)
  }

  const prepare: MessageOf<'prepare'> = {
    kind: 'prepare',
    term: candidacy.term,
    expect: state.settings.expect,
  }
  for (const id of eligibleIds) {
    if (candidacy.proposal === null) {
      if (!candidacy.promises.has(id)) send(step, id, prepare)
    } else if (candidacy.acceptances.has(id)) {
      // This request gets no reply. It only keeps the peer from starting another round.
      send(step, id, prepare)
    } else {
      send(step, id, { kind: 'propose', term: candidacy.term, proposal: candidacy.proposal.value })
    }
  }
}

/**
 * Returns until when the proposer of a new cluster waits for the peers that have not answered. A newly connected peer
 * gets extra time, because it measures network latencies before it answers.
 */
const promiseDeadline = ({ links }: NodeState, quorumAt: Millis, unansweredIds: readonly NodeId[]): number =>
  Math.max(
    0,
    ...unansweredIds.map((id) => {
      const linkedAt = links.get(id)
      const measuredAt =
        linkedAt === undefined ? 0 : Math.min(linkedAt, quorumAt) + LATENCY_MEASUREMENT_TIMEOUT_MS
      return Math.max(quorumAt, measuredAt) + BOOTSTRAP_GRACE_MS
    }),
  )

/** Abandons this node's candidacy, and delays the next one with exponential backoff. */
function backOff(step: Step): void {
  const { bootstrap } = step.state
  if (bootstrap.candidacy === null) return

  bootstrap.candidacy = null
  bootstrap.nextCandidacyAt = deadlineAfter(
    step,
    bootstrap.backoffMs + jitter(step.state, bootstrap.backoffMs),
  )
  bootstrap.backoffMs = nextBackOffMs(bootstrap.backoffMs, BOOTSTRAP_BACKOFF_MAX_MS)
}

// --- Paxos phase 1: prepare requests and promises ------------------------------------------------------

/** Signs a Paxos promise. The promised term is persisted before the promise is sent. */
function makePromise(step: Step, promisedTerm: Term, candidate: NodeId): BootstrapPromise {
  const { state, crypto } = step
  const { accepted } = state.durable.founding
  const lastLayer = accepted?.layers.at(-1)
  const content = {
    node: state.id,
    term: promisedTerm,
    candidate,
    expect: state.settings.expect,
    accepted:
      accepted === null || lastLayer === undefined
        ? null
        : { term: lastLayer.term, genesis: computeGenesisId(crypto, accepted.genesis) },
    claim: state.claim,
  }

  persist(step, { founding: { ...state.durable.founding, term: promisedTerm, candidate } })
  return { ...content, signature: crypto.sign(promiseStatement(state.settings.networkId, content)) }
}

export function handlePrepare(step: Step, from: NodeId, message: MessageOf<'prepare'>): void {
  const { state } = step
  const { founding: persisted } = state.durable

  const refusal = findRefusal(step, from, message.term, message.expect)
  if (refusal !== null) {
    sendRefusal(step, from, message.term, refusal)
    return
  }

  // Recognise a retransmitted Paxos prepare request, so that it is not rejected for reusing the current term.
  const isRetransmission = message.term === persisted.term && persisted.candidate === from
  if (message.term <= persisted.term && !isRetransmission) {
    sendRefusal(step, from, message.term, 'term')
    return
  }
  // This node has already accepted a proposal in this term, so the request only shows that the candidate is alive.
  if ((persisted.accepted?.layers.at(-1)?.term ?? -1) >= message.term) {
    recordRetransmission(state.bootstrap, from, step.now)
    return
  }

  if (isMeasuringLatency(state, from, step.now)) {
    // Another node is trying to form the cluster, so this node postpones its own attempt.
    state.bootstrap.rivalAttemptAt ??= step.now
    return
  }

  if (!isRetransmission) {
    if (!recordCandidacy(state.bootstrap.candidacyCounts, from, step.now)) return
    backOff(step)
    state.bootstrap.rivalAttemptAt = step.now
  }

  const { accepted } = persisted
  const promise = makePromise(step, message.term, from)
  send(step, from, { kind: 'promise', promise, proposal: accepted })
}

/**
 * Whether this node is still measuring its latency to its peers, and so delays its answer to a bootstrap request. The
 * latency decides whether the node should become a server. LATENCY_MEASUREMENT_TIMEOUT_MS limits the delay.
 */
const isMeasuringLatency = (state: NodeState, candidate: NodeId, now: Millis): boolean =>
  now < Math.min(latencyKnownAt(state), (state.links.get(candidate) ?? 0) + LATENCY_MEASUREMENT_TIMEOUT_MS)

/** Returns why this node refuses a candidate's request, or null. The caller checks for an outdated term. */
function findRefusal(step: Step, from: NodeId, requestedTerm: Term, expect: number): BootstrapRefusal | null {
  const { state, now } = step
  const { founders: allowedMembers } = state.settings

  const localRefusal = bootstrapRefusal(state, now)
  if (localRefusal !== null) return localRefusal
  if (expect !== state.settings.expect) return 'expect'
  if (allowedMembers !== null && !allowedMembers.includes(from)) return 'not-founder'
  return requestedTerm > state.durable.founding.term + TERM_JUMP_MAX ? 'term-jump' : null
}

function sendRefusal(step: Step, to: NodeId, requestedTerm: Term, reason: BootstrapRefusal): void {
  const { state } = step
  log(step, 'debug', 'founding.refused', { to, reason, term: requestedTerm })
  send(step, to, {
    kind: 'founding.refused',
    term: requestedTerm,
    reason,
    promised: state.durable.founding.term,
    expect: state.settings.expect,
  })
}

export function handleRefused(step: Step, from: NodeId, message: MessageOf<'founding.refused'>): void {
  const { state } = step
  const { candidacy } = state.bootstrap
  if (candidacy === null || message.term !== candidacy.term || candidacy.acceptances.has(from)) return

  if (message.reason === 'term' && message.promised >= candidacy.term) {
    candidacy.refusals.set(from, message.promised)
    const eligibleIds = eligibleBootstrapMembers(state, step.now).map((record) => record.id)
    const elapsedMs = step.now - candidacy.startedAt
    const quorum = votesNeeded(state, eligibleIds.length, step.now)
    const blockingTerm = termToExceed(eligibleIds, candidacy.refusals, quorum, elapsedMs)
    if (blockingTerm !== null) yieldToTerm(step, candidacy, blockingTerm)
  } else if (message.reason === 'term-jump') {
    // A peer raises its Paxos term by at most TERM_JUMP_MAX per message, and this peer is further behind than that.
    // Send it the highest term that it accepts, so that it catches up in steps.
    const reachableTerm = term(Math.min(candidacy.term, message.promised + TERM_JUMP_MAX))
    send(step, from, { kind: 'prepare', term: reachableTerm, expect: state.settings.expect })
  }
}

function yieldToTerm(step: Step, candidacy: Candidacy, blockingTerm: Term): void {
  const { state, now } = step
  const { founding: persisted } = state.durable
  if (blockingTerm > candidacy.term) {
    // Another node is trying to form the cluster in a higher Paxos term. Withdraw, so that its attempt can finish.
    state.bootstrap.candidacy = null
    state.bootstrap.rivalAttemptAt = now
  } else {
    backOff(step)
  }

  const raisedTerm = term(Math.min(blockingTerm, persisted.term + TERM_JUMP_MAX))
  if (raisedTerm > persisted.term) {
    persist(step, { founding: { ...persisted, term: raisedTerm, candidate: null } })
  }
}

export function handlePromise(step: Step, from: NodeId, message: MessageOf<'promise'>): void {
  const { candidacy } = step.state.bootstrap
  const { promise, proposal } = message
  if (candidacy === null || promise.term !== candidacy.term || candidacy.proposal !== null) return
  // A genesis has room for only this many members. The other machines join afterwards.
  if (candidacy.promises.size >= BOOTSTRAP_MEMBERS_MAX) return

  if (promise.node !== from || !isValidPromise(step, promise, candidacy.term, step.state.id)) {
    logRejectedMessage(step, from, 'promise', 'not a valid promise for this term and candidate')
    return
  }
  if (promise.accepted !== null && !provesAccepted(step, promise.accepted, proposal)) {
    logRejectedMessage(step, from, 'promise', 'names an accepted genesis without proof')
    return
  }

  collectPromise(step, candidacy, promise, proposal)
  advanceCandidacy(step, candidacy)
}

function collectPromise(
  step: Step,
  candidacy: Candidacy,
  promise: BootstrapPromise,
  proposal: Proposal | null,
): void {
  candidacy.promises.set(promise.node, promise)
  if (promise.accepted !== null && proposal !== null) {
    const storedProposal = candidacy.proposals.get(promise.accepted.genesis)
    const isNewer = (proposal.layers.at(-1)?.term ?? 0) > (storedProposal?.layers.at(-1)?.term ?? -1)
    if (isNewer) candidacy.proposals.set(promise.accepted.genesis, proposal)
  }

  log(step, 'debug', 'founding.promise', { from: promise.node, term: promise.term })
}

// --- Paxos phase 2: proposing the new cluster ----------------------------------------------------------

/** Proposes the accepted genesis with the highest term among the promises, or a new genesis if there is none. */
function propose(step: Step, candidacy: Candidacy): void {
  const { state, crypto } = step
  const { networkId, expect } = state.settings
  const promises = sortedBy(candidacy.promises.values(), (promise) => promise.node)

  const highestProposal = highestAccepted(promises)
  const adopted = highestProposal === null ? null : candidacy.proposals.get(highestProposal.genesis)
  if (adopted === undefined) return
  if (isProposalExhausted(adopted)) {
    backOff(step)
    return
  }

  const genesis = adopted?.genesis ?? newGenesis(step, promises)
  const genesisId = computeGenesisId(crypto, genesis)
  const layer: ProposalLayer = {
    term: candidacy.term,
    candidate: state.id,
    promises,
    signature: crypto.sign(proposalStatement(networkId, expect, candidacy.term, genesisId)),
  }
  const proposal: Proposal = { genesis, layers: [...(adopted?.layers ?? []), layer] }

  candidacy.proposal = { value: proposal, id: genesisId }
  candidacy.retryAt = step.now
  candidacy.retryMs = BOOTSTRAP_RETRY_INTERVAL_MS
  log(step, 'info', adopted === null ? 'founding.propose' : 'founding.adopt', {
    term: candidacy.term,
    genesis: genesisId,
    members: genesis.members.length,
  })

  acceptProposal(step, candidacy.term, state.id, proposal)
  candidacy.acceptances.set(state.id, signAcceptance(step, candidacy.term, genesisId))
  commitIfAccepted(step, candidacy)
}

// --- Paxos phase 2: accepting a proposed cluster -------------------------------------------------------

export function handlePropose(step: Step, from: NodeId, message: MessageOf<'propose'>): void {
  const { state } = step
  const { founding: persisted } = state.durable
  const { proposal } = message
  const lastLayer = proposal.layers.at(-1)

  const refusal = findRefusal(step, from, message.term, state.settings.expect)
  if (refusal !== null) {
    sendRefusal(step, from, message.term, refusal)
    return
  }

  const promisedToAnother = message.term === persisted.term && persisted.candidate !== from
  if (message.term < persisted.term || promisedToAnother) {
    sendRefusal(step, from, message.term, 'term')
    return
  }

  const genesisId = computeGenesisId(step.crypto, proposal.genesis)
  const acceptedProposal = persisted.accepted
  const isRetransmission = acceptedProposal !== null && acceptedProposal.layers.at(-1)?.term === message.term
  if (isRetransmission) {
    // Accept only one cluster proposal per term (rule 2 of docs/protocol.md). A retransmitted proposal gets the same
    // answer.
    if (computeGenesisId(step.crypto, acceptedProposal.genesis) !== genesisId) {
      logRejectedMessage(step, from, 'propose', 'a second genesis in one term')
      return
    }
    recordRetransmission(state.bootstrap, from, step.now)
  } else {
    const error =
      lastLayer?.term !== message.term || lastLayer.candidate !== from
        ? 'it is not this candidate’s for this term'
        : proposalError(step, proposal)
    if (error !== null) {
      logRejectedMessage(step, from, 'propose', error)
      sendRefusal(step, from, message.term, 'invalid')
      return
    }
    backOff(step)
    acceptProposal(step, message.term, from, proposal)
    state.bootstrap.rivalAttemptAt = step.now
  }

  const signature = signAcceptance(step, message.term, genesisId)
  send(step, from, {
    kind: 'accepted',
    term: message.term,
    genesis: genesisId,
    acceptance: { node: state.id, signature },
  })
}

function acceptProposal(step: Step, inTerm: Term, candidate: NodeId, accepted: Proposal): void {
  step.state.bootstrap.hasAccepted = true
  persist(step, { founding: { term: inTerm, candidate, accepted } })
}

function signAcceptance(step: Step, inTerm: Term, genesisId: Digest): Uint8Array {
  const { networkId, expect } = step.state.settings
  return step.crypto.sign(acceptanceStatement(networkId, expect, inTerm, genesisId))
}

export function handleAccepted(step: Step, from: NodeId, message: MessageOf<'accepted'>): void {
  const { state } = step
  const { candidacy } = state.bootstrap
  if (candidacy?.proposal == null || message.term !== candidacy.term) return

  const { networkId, expect } = state.settings
  const signedData = acceptanceStatement(networkId, expect, candidacy.term, candidacy.proposal.id)
  const { node, signature } = message.acceptance
  if (node !== from || !step.crypto.verify(node, signedData, signature)) {
    logRejectedMessage(step, from, 'accepted', 'not signed over the proposed genesis')
    return
  }

  candidacy.acceptances.set(node, signature)
  commitIfAccepted(step, candidacy)
}

function commitIfAccepted(step: Step, candidacy: Candidacy): void {
  const { state, now } = step
  const quorum = votesNeeded(state, eligibleBootstrapMembers(state, now).length, now)
  if (candidacy.proposal === null || candidacy.acceptances.size < quorum) return

  const acceptances = sortedBy(candidacy.acceptances, ([id]) => id).map(([id, signature]) => ({
    node: id,
    signature,
  }))

  step.state.bootstrap.candidacy = null
  persist(step, {
    genesis: {
      genesis: candidacy.proposal.value.genesis,
      certificate: { term: candidacy.term, acceptances },
    },
  })
}

export function bootstrapDeadlines(state: NodeState, now: Millis): Deadline[] {
  const { candidacy } = state.bootstrap
  if (state.genesisId !== null || bootstrapRefusal(state, now) !== null) return []
  if (candidacy === null) return [{ at: candidacyDueAt(state, now) ?? NEVER, why: 'standing as candidate' }]

  const deadlines = [{ at: candidacy.retryAt, why: 'asking founders again' }]
  const { quorumAt, promises, proposal } = candidacy
  if (quorumAt !== null && proposal === null) {
    const unansweredIds = eligibleBootstrapMembers(state, now).flatMap(({ id }) =>
      promises.has(id) ? [] : [id],
    )
    deadlines.push({
      at: promiseDeadline(state, quorumAt, unansweredIds) as Millis,
      why: 'the last founders',
    })
  }
  return deadlines
}
