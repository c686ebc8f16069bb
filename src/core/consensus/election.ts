/**
 * Implements Raft elections with pre-vote (§9.6 of Ongaro's thesis), check-quorum and leader stickiness (§6.2).
 * terms.ts checks each message's term before these handlers run.
 *
 * A `poll` message is Raft's RequestVote, and `pre` marks a pre-vote. `era` is the ID of the cluster generation.
 */

import { type Millis, millis, type NodeId, type Term, term } from '../base/ids.ts'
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
  sendAll,
} from '../base/step.ts'
import {
  CHECK_QUORUM_TIMEOUT_MS,
  DISCONNECTED_ELECTION_JITTER_MS,
  DISCONNECTED_ELECTION_TIMEOUT_MS,
  ELECTION_TIMEOUT_MS,
  LEADER_RECONNECT_TIMEOUT_MS,
  LEADERLESS_ELECTION_TIMEOUT_MS,
} from '../base/timing.ts'
import { voteOutcome } from '../plan/joint-config.ts'
import { isLeaving, listQuorumMembers, nameOf, type Plan } from '../plan/plan.ts'
import { type QuorumShortfall, quorumShortfallWithout } from '../plan/quorum.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { leaderTimeoutMs } from './heartbeat-timing.ts'
import { voteStatement } from './leader-record.ts'
import {
  becomeCandidate,
  becomeFollower,
  becomeFollowerOf,
  becomeIdle,
  becomeLeader,
  becomeLeaderless,
  becomePreCandidate,
  enterTerm,
  pickElectionDeadline,
  stepDown,
} from './roles.ts'
import { isCheckingForStaleDisk, markSignedSinceStartup, rememberSignedVote } from './stale-disk-check.ts'
import { committedOf, generationOf, isAfter, isVoter, jointConfigOf, lastEntry, votersOf } from './voters.ts'

// --- asking for votes ------------------------------------------------------------------------------------

/** Starts taking part in Raft as a follower, or as an idle node if this node may not vote. */
export function beginReplication(step: Step, electImmediately: boolean): void {
  const { state } = step
  const { replication } = state
  replication.leaderlessSince = step.now

  if (!isVoter(state) || state.blocked !== null || isCheckingForStaleDisk(state)) {
    becomeIdle(step, 'may not vote')
    return
  }

  becomeFollower(step, replication, electImmediately ? step.now : pickElectionDeadline(step))
  // An idle node follows a leader without entering its term. Enter it now, so that earlier leaders are still rejected.
  if (replication.leaderTerm > state.durable.voting.term) enterTerm(step, replication.leaderTerm)
}

export function tickElection(step: Step): void {
  const { state, now } = step
  if (step.isBehind) return

  const { replication } = state
  if (now >= leaderLostAt(state)) loseLeader(step)
  // Every election begins with a pre-vote.
  if (replication.role !== 'idle' && now >= replication.electionAt) requestVotes(step, true)
}

/**
 * Returns when this node considers the leader lost. The leader sends heartbeats to an agent only as replies, so an
 * agent also waits until one of its own heartbeats has gone unanswered.
 */
function leaderLostAt(state: NodeState): Millis {
  const { leader, role, leaderLastSeenAt, unansweredHeartbeatAt, reconnectDeadline } = state.replication
  if (leader === null) return NEVER
  if (role === 'idle' && reconnectDeadline !== null) return reconnectDeadline

  const timeoutAt = leaderLastSeenAt + leaderTimeoutMs(state)
  if (role !== 'idle' || state.blocked !== null) return millis(timeoutAt)
  return unansweredHeartbeatAt === null
    ? NEVER
    : millis(Math.max(timeoutAt, unansweredHeartbeatAt + LEADERLESS_ELECTION_TIMEOUT_MS))
}

function loseLeader(step: Step): void {
  const { replication } = step.state
  if (replication.leader === null) return
  log(step, 'warn', 'leader.lost', { leader: replication.leader, term: replication.leaderTerm })
  becomeLeaderless(step, replication.leaderTerm)
}

/** Forgets the current leader if a committed log entry has a later Raft term, which proves that it was replaced. */
export function leaveTermBehind(step: Step, provenTerm: Term): void {
  const { replication } = step.state
  if (provenTerm <= replication.leaderTerm) return
  loseLeader(step)
  becomeLeaderless(step, provenTerm)
  // Send a heartbeat now, because an agent learns who the new leader is from a server's reply to its heartbeat.
  step.state.heartbeats.nextAt = step.now
}

/** Shortens the election timeout when the connection to the leader closes, which suggests that it crashed. */
export function handleLeaderDisconnect(step: Step, peer: NodeId): void {
  const { state } = step
  const { replication } = state
  if (replication.leader !== peer) return

  const earlyElectionAt = deadlineAfter(
    step,
    DISCONNECTED_ELECTION_TIMEOUT_MS + jitter(state, DISCONNECTED_ELECTION_JITTER_MS),
  )
  if (earlyElectionAt < replication.electionAt) replication.electionAt = earlyElectionAt

  if (replication.role !== 'idle') return
  // Keep an earlier deadline, or a connection that keeps breaking would hide that the leader never replies.
  replication.reconnectDeadline ??= deadlineAfter(step, LEADER_RECONNECT_TIMEOUT_MS)
  state.heartbeats.lastSent = { statuses: '', planIndex: 0, at: step.now }
  state.heartbeats.nextAt = earlyElectionAt
}

function requestVotes(step: Step, isPreVote: boolean): void {
  const { state } = step
  const { replication, durable } = state
  const committed = committedOf(state)
  const generationId = generationOf(state)
  if (committed === null || generationId === null) return

  const electionTerm = term(durable.voting.term + 1)
  replication.electionAt = pickElectionDeadline(step)

  // A server that is being removed still votes, but does not become a candidate.
  if (isLeaving(committed.plan, state.id)) return
  if (isPreVote) becomePreCandidate(step)
  else becomeCandidate(step, generationId, electionTerm)

  const lastPosition = lastEntry(state)
  sendAll(step, votersOf(state), {
    kind: 'poll',
    pre: isPreVote,
    era: generationId,
    term: electionTerm,
    lastTerm: lastPosition.term,
    lastIndex: lastPosition.index,
  })
  countVotes(step)
}

/**
 * With a majority of pre-votes, starts the real Raft election. With a majority of votes, makes this node the leader.
 * Rejections are not counted, because that would have shortened only one of 210 simulated elections.
 */
function countVotes(step: Step): void {
  const { state } = step
  const { replication } = state
  const committed = committedOf(state)
  if (committed === null || voteOutcome(jointConfigOf(state), replication.votes) !== 'won') return

  if (replication.role === 'pre-candidate') requestVotes(step, false)
  else becomeLeader(step, committed)
}

// --- voting ----------------------------------------------------------------------------------------------

export function handleVoteRequest(step: Step, from: NodeId, message: MessageOf<'poll'>): void {
  const { state } = step
  const { voting } = state.durable

  // Grant the vote only if no other leader is alive, and the candidate's log is at least as new as this node's.
  const isGranted =
    !hasLiveLeader(step, from) &&
    !isAfter(lastEntry(state), { term: message.lastTerm, index: message.lastIndex }) &&
    // Grant one vote per term (rule 2 of docs/protocol.md). The same candidate may ask again.
    (message.pre || voting.vote === null || voting.vote === from)
  if (!isGranted) {
    refuseVote(step, from, message.pre)
    return
  }

  const { pre: isPreVote, era: generationId } = message
  const answer = {
    kind: 'poll.answer',
    pre: isPreVote,
    era: generationId,
    term: message.term,
    granted: true,
  } as const
  if (isPreVote) {
    send(step, from, { ...answer, signature: null })
    return
  }

  markSignedSinceStartup(state)
  if (voting.vote === null) persist(step, { voting: { ...voting, vote: from } })
  state.replication.electionAt = pickElectionDeadline(step)
  send(step, from, {
    ...answer,
    signature: step.crypto.sign(voteStatement(generationId, message.term, from)),
  })
}

/** Whether this node has a live leader other than the candidate. If so, it refuses to vote (leader stickiness). */
export function hasLiveLeader({ state, now }: Step, candidate: NodeId): boolean {
  const { leader, leaderLastSeenAt } = state.replication
  if (leader === null || leader === candidate) return false
  return leader === state.id || (now < leaderLastSeenAt + ELECTION_TIMEOUT_MS && state.links.has(leader))
}

/**
 * Rejects a vote request, and includes this node's Raft term. The same message is sent to a leader with an outdated
 * term, so that the leader steps down.
 */
export function refuseVote(step: Step, to: NodeId, isPreVote = false): void {
  const { state } = step
  const generationId = generationOf(state)
  if (generationId === null) return

  const { term: localTerm } = state.durable.voting
  send(step, to, {
    kind: 'poll.answer',
    pre: isPreVote,
    era: generationId,
    term: localTerm,
    granted: false,
    signature: null,
  })
}

export function handleVote(step: Step, from: NodeId, message: MessageOf<'poll.answer'>): void {
  const { state, crypto } = step
  const { replication } = state
  const expectedRole = message.pre ? 'pre-candidate' : 'candidate'
  if (!message.granted || replication.role !== expectedRole) return

  if (message.pre) {
    replication.votes.set(from, new Uint8Array())
  } else {
    const { era: generationId, signature } = message
    if (
      signature === null ||
      !crypto.verify(from, voteStatement(generationId, message.term, state.id), signature)
    ) {
      logRejectedMessage(step, from, 'vote', 'not signed by the voter')
      return
    }
    replication.votes.set(from, signature)
    rememberSignedVote(state, from, { term: message.term, candidate: state.id, signature })
  }

  countVotes(step)
}

// --- leading and following -------------------------------------------------------------------------------

/** Steps down and tells the voters which successor should start an election immediately (Raft §3.10). */
export function transferLeadership(step: Step, successor: NodeId | null): void {
  const { state } = step
  const generationId = generationOf(state)
  if (generationId === null) return

  const { leaderTerm } = state.replication
  sendAll(step, votersOf(state), { kind: 'resign', era: generationId, term: leaderTerm, successor })
  stepDown(step, 'hands over')
}

export function handleTransfer(step: Step, from: NodeId, message: MessageOf<'resign'>): void {
  const { state } = step
  const { replication } = state
  const isFollowed = replication.leader === from && replication.leaderTerm === message.term
  if (message.era !== generationOf(state) || !isFollowed) return

  loseLeader(step)
  replication.electionAt = message.successor === state.id ? step.now : pickElectionDeadline(step)
}

export function checkQuorum(step: Step): void {
  const { state, now } = step
  const { ackedAt, leadership } = state.replication
  if (leadership === null || step.isBehind) return

  // A voter that has not responded yet gets the full timeout, measured from the start of this leadership.
  const isUnreachable = (id: NodeId): boolean =>
    now - (ackedAt.get(id) ?? leadership.since) >= CHECK_QUORUM_TIMEOUT_MS

  const unreachable = votersOf(state).filter((id) => id !== state.id && isUnreachable(id))
  if (voteOutcome(jointConfigOf(state), new Set([state.id]), new Set(unreachable)) === 'lost') {
    stepDown(step, 'no majority answers')
  }
}

/** Records that a voter has responded, for Raft's check-quorum. */
export function recordVoterAck(step: Step, from: NodeId): void {
  if (votersOf(step.state).includes(from)) step.state.replication.ackedAt.set(from, step.now)
}

/** Makes this node a follower of `leader`. Returns false if the term already has another leader. */
export function followLeader(step: Step, leader: NodeId, inTerm: Term): boolean {
  const { replication } = step.state
  const isKnown = replication.leader !== null && replication.leaderTerm === inTerm
  if (isKnown && replication.leader !== leader) {
    logRejectedMessage(step, leader, 'lead', 'a second leader in one term')
    return false
  }

  if (!isKnown) log(step, 'info', 'leader.followed', { leader, term: inTerm })
  becomeFollowerOf(step, leader, inTerm)
  return true
}

export function electionDeadlines(state: NodeState): Deadline[] {
  const { replication } = state
  const electionAt = replication.role === 'idle' ? NEVER : replication.electionAt
  return [
    { at: leaderLostAt(state), why: 'the leader is silent' },
    { at: electionAt, why: 'asking for votes' },
  ]
}

/** Leader only: returns this node and the voters that have responded within the check-quorum timeout. */
export const reachableVoters = (state: NodeState, plan: Plan, now: Millis): NodeId[] =>
  plan.voters.filter((id) => {
    const ackedAt = state.replication.ackedAt.get(id)
    return id === state.id || (ackedAt !== undefined && now - ackedAt < CHECK_QUORUM_TIMEOUT_MS)
  })

/**
 * Checks that a quorum remains if this voter is removed (rule 6 of docs/protocol.md). Returns null if so, or else what
 * is missing.
 */
export function quorumShortfallWithoutVoter(
  state: NodeState,
  plan: Plan,
  id: NodeId,
  now: Millis,
): QuorumShortfall | null {
  const liveVoters = reachableVoters(state, plan, now)
  const voters = listQuorumMembers(plan, plan.voters, (voter) => liveVoters.includes(voter))
  // The last argument marks the loss of the voter as permanent.
  return quorumShortfallWithout(nameOf(plan, id), { voters, datastore: null }, true)
}
