/**
 * Implements the transitions between Raft roles:
 *
 *                no leader heard     would be elected     is elected
 *       follower ───────────────▶ pre-candidate ───▶ candidate ───▶ leader
 *          ▲                            │                │             │
 *          └────────────────────────────┴────────────────┴─────────────┘
 *                   hears a leader or a later term; no majority answers
 *
 * An `idle` node follows a leader but never starts an election. It is an agent, or a voter that is blocked or is still
 * checking for a stale disk. Only the `become…` functions change the role, leader, term and leadership.
 */

import { sortedBy } from '../base/codec.ts'
import { type Digest, type Millis, type NodeId, type Term, term } from '../base/ids.ts'
import { deadlineAfter, jitter, log, NEVER, persist, type Step } from '../base/step.ts'
import {
  ELECTION_TIMEOUT_MS,
  LEADERLESS_ELECTION_JITTER_MS,
  LEADERLESS_ELECTION_TIMEOUT_MS,
} from '../base/timing.ts'
import type { CommittedPlan } from '../plan/plan.ts'
import { voteStatement } from './leader-record.ts'
import { initialLevelChange } from './level.ts'
import { markSignedSinceStartup } from './stale-disk-check.ts'
import type { Leadership, ReplicationState, RoleState } from './state.ts'
import { voterChainAfter } from './voters.ts'

/** Creates the initial Raft state. `initialTerm` is the term in which the cluster generation begins. */
export const initialReplicationState = (now: Millis, initialTerm: Term = term(0)): ReplicationState => ({
  role: 'idle',
  leader: null,
  leaderTerm: initialTerm,
  leadership: null,
  leaderLastSeenAt: now,
  unansweredHeartbeatAt: null,
  reconnectDeadline: null,
  electionAt: NEVER,
  votes: new Map(),
  ackedAt: new Map(),
  leaderlessSince: now,
})

function become({ state, now }: Step, nextRole: RoleState): void {
  const { replication } = state
  if (nextRole.leader !== null) replication.leaderlessSince = null
  else if (replication.leader !== null) replication.leaderlessSince = now
  Object.assign(replication, nextRole)
}

type KnownLeader = Pick<RoleState, 'leader' | 'leaderTerm'>

export function becomeIdle(step: Step, reason: string): void {
  const { replication } = step.state
  if (replication.leadership !== null) stepDown(step, reason)
  const { leader, leaderTerm } = replication
  become(step, { role: 'idle', leader, leaderTerm, leadership: null })
}

export function becomeFollower(step: Step, { leader, leaderTerm }: KnownLeader, electionAt: Millis): void {
  become(step, { role: 'follower', leader, leaderTerm, leadership: null })
  step.state.replication.electionAt = electionAt
}

export function becomeFollowerOf(step: Step, leader: NodeId, leaderTerm: Term): void {
  const { replication } = step.state
  if (replication.role !== 'idle') {
    becomeFollower(step, { leader, leaderTerm }, pickElectionDeadline(step, ELECTION_TIMEOUT_MS))
  } else {
    become(step, { role: 'idle', leader, leaderTerm, leadership: null })
  }

  replication.leaderLastSeenAt = step.now
  replication.unansweredHeartbeatAt = null
  replication.reconnectDeadline = null
}

export function becomeLeaderless(step: Step, leaderTerm: Term): void {
  const { role } = step.state.replication
  become(step, { role, leader: null, leaderTerm, leadership: null })
}

export function becomePreCandidate(step: Step): void {
  const { id, replication } = step.state

  // A Raft pre-vote only tests whether an election could succeed, so keep the current leader, which may be alive.
  const { leader, leaderTerm } = replication
  become(step, { role: 'pre-candidate', leader, leaderTerm, leadership: null })

  replication.votes.clear()
  replication.votes.set(id, new Uint8Array())
}

/**
 * Starts an election. The node persists its own vote before it requests votes from others (rule 2 of docs/protocol.md).
 */
export function becomeCandidate(step: Step, generationId: Digest, electionTerm: Term): void {
  const { state, crypto } = step
  const { replication } = state

  markSignedSinceStartup(state)
  persist(step, { voting: { ...state.durable.voting, term: electionTerm, vote: state.id } })
  become(step, { role: 'candidate', leader: null, leaderTerm: replication.leaderTerm, leadership: null })

  replication.votes.clear()
  replication.votes.set(state.id, crypto.sign(voteStatement(generationId, electionTerm, state.id)))
  log(step, 'info', 'election.candidate', { term: electionTerm })
}

export function becomeLeader(step: Step, committed: CommittedPlan): void {
  const { state, now } = step
  const { replication } = state
  const leaderTerm = state.durable.voting.term
  const votes = sortedBy(replication.votes, ([id]) => id).map(([node, signature]) => ({ node, signature }))

  const leadership: Leadership = {
    since: now,
    votes,
    queue: [{ kind: 'lead' }],
    pending: null,
    withdrawnIndex: 0,
    chain: voterChainAfter(step, committed),
    heartbeatAt: now,
    publishAt: now,
    admitAt: now,
    raiseLevelAt: now,
  }

  const isFirstEntry = committed.index === 0 && state.durable.voting.accepted === null
  if (isFirstEntry) leadership.queue.unshift(initialLevelChange(state, committed.plan))

  become(step, { role: 'leader', leader: state.id, leaderTerm, leadership })
  replication.ackedAt.clear()

  // Treat each vote as a heartbeat reply, so that the new leader knows at once which servers are alive. It needs that
  // to allow removals and reboots (rule 6 of docs/protocol.md).
  for (const id of replication.votes.keys()) replication.ackedAt.set(id, now)
  log(step, 'info', 'leader.elected', { leader: state.id, term: leaderTerm })
}

export function stepDown(step: Step, reason: string): void {
  const { leaderTerm } = step.state.replication
  log(step, 'warn', 'leader.stepped-down', { term: leaderTerm, why: reason })
  becomeFollower(step, { leader: null, leaderTerm }, pickElectionDeadline(step))
}

export function enterTerm(step: Step, newTerm: Term): void {
  const { state } = step
  const { replication } = state
  persist(step, { voting: { ...state.durable.voting, term: newTerm, vote: null } })

  if (replication.leadership !== null) stepDown(step, 'a higher term')
  // Agents have the Raft role `idle`. Unlike servers, they keep their current leader when the term changes.
  if (replication.role === 'idle') return

  // Become a follower in the new Raft term, and forget a leader from an earlier term. Keep a leader of the new term,
  // which a server that has just started may already know.
  const { leader, leaderTerm, electionAt } = replication
  becomeFollower(step, { leader: leaderTerm < newTerm ? null : leader, leaderTerm }, electionAt)
}

/** Returns a randomised election deadline. */
export const pickElectionDeadline = (step: Step, minMs = LEADERLESS_ELECTION_TIMEOUT_MS): Millis =>
  deadlineAfter(step, minMs + jitter(step.state, LEADERLESS_ELECTION_JITTER_MS))
