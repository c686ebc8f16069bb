/**
 * Compares each message's term with this node's term before the handler runs (Raft §5.1):
 *
 *                             earlier term           own term               later term
 *       from a leader         reply with own term    follow it              enter it, then follow
 *       vote request          reject                 vote or not            enter it, then vote or not
 *       pre-vote request      reject                 would vote or not      the same, without entering the term
 *       answer                ignore                 count it               enter it
 *
 * `poll` is a vote request, `offer` carries a log entry, `lead` is the leader's heartbeat, and `beat.answer` is the
 * reply to an agent's heartbeat.
 */
import { generationTag, type NodeId, type Term, term } from '../base/ids.ts'
import { logRejectedMessage, type Step } from '../base/step.ts'
import { TERM_JUMP_MAX } from '../base/timing.ts'
import { everyVoter } from '../plan/joint-config.ts'
import type { Message, MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { hasLiveLeader, refuseVote } from './election.ts'
import { pullPlanIfNewer } from './plan-sync.ts'
import { enterTerm } from './roles.ts'
import { isCheckingForStaleDisk } from './stale-disk-check.ts'
import { votersOf } from './voters.ts'

type TermMessage = MessageOf<'poll' | 'poll.answer' | 'offer' | 'lead' | 'beat.answer'>

/** Whether a message carries the sender's own Raft term, as opposed to a term that the sender only relays. */
const claimsTerm = (message: Message): message is TermMessage => {
  switch (message.kind) {
    case 'poll':
    case 'poll.answer':
    case 'offer':
    case 'lead':
      return true
    case 'beat.answer':
      return message.leader === 'me'
    default:
      return false
  }
}

/** Applies Raft's term rules to a message. Returns whether the message should be passed to its handler. */
export function checkTerm(step: Step, from: NodeId, message: Message): boolean {
  if (!claimsTerm(message)) return true

  const { state } = step
  if (!isOfLocalGeneration(state, message) || !isEligibleSender(step, from, message)) return false

  const { role, leaderTerm } = state.replication
  const isElectionMessage = message.kind === 'poll' || message.kind === 'poll.answer'
  if (isElectionMessage || role !== 'idle') return catchUpTerm(step, from, message)

  // An agent accepts messages from the Raft term of its last known leader onwards. It does not compare with its own
  // term, which is higher than the leader's if the agent voted in an election that failed.
  return message.term >= leaderTerm && message.term <= leaderTerm + TERM_JUMP_MAX
}

/** Rejects an older term or advances to a newer one. Applies to voters, and to agents that are becoming voters. */
export function catchUpTerm(step: Step, from: NodeId, message: TermMessage): boolean {
  const { state } = step
  const localTerm = state.durable.voting.term
  const claimedTerm = senderTerm(message)

  if (message.kind === 'poll.answer' && message.granted) return claimedTerm === localTerm
  if (claimedTerm < localTerm) {
    if (message.kind !== 'poll.answer') refuseVote(step, from, message.kind === 'poll' && message.pre)
    return false
  }

  // A vote request does not raise this node's Raft term if it is only a pre-vote, or if the current leader is alive.
  const keepsTerm = message.kind === 'poll' && (message.pre || hasLiveLeader(step, from))
  if (claimedTerm === localTerm || keepsTerm) return true

  enterTerm(step, cappedTerm(localTerm, claimedTerm))
  return claimedTerm === state.durable.voting.term
}

/** Returns the sender's current term. Pre-vote requests and granted pre-votes carry the next term instead. */
function senderTerm(message: TermMessage): Term {
  const carriesNextTerm =
    message.kind === 'poll' ? message.pre : message.kind === 'poll.answer' && message.pre && message.granted
  return carriesNextTerm ? term(message.term - 1) : message.term
}

/**
 * Limits how far one message can raise this node's Raft term, so that a malicious peer cannot use up all term numbers.
 * A node that is further behind catches up over several messages.
 */
const cappedTerm = (localTerm: Term, claimedTerm: Term): Term =>
  term(Math.min(claimedTerm, localTerm + TERM_JUMP_MAX))

/** Whether a message belongs to this cluster generation. Heartbeats carry only a prefix of the generation ID. */
const isOfLocalGeneration = ({ root }: NodeState, { era: generationId }: TermMessage): boolean =>
  root !== null && (generationId === root.id || generationId === generationTag(root.id))

function isEligibleSender(step: Step, from: NodeId, message: TermMessage): boolean {
  const { state } = step
  const isVoter = votersOf(state).includes(from)
  switch (message.kind) {
    case 'poll':
      if (!isVoter) logRejectedMessage(step, from, 'poll', 'not a voter')
      // Answer a server's vote request even if this node is an agent (Raft §4.1). This node may have been promoted to
      // server without knowing it yet, in which case the election may need its vote.
      return isVoter && state.blocked === null && !isCheckingForStaleDisk(state)
    case 'poll.answer': {
      // Accept vote replies from servers, and from an agent that is being promoted to server. That agent may report a
      // higher Raft term, in which case this leader must step down.
      const pending = state.replication.leadership?.pending
      return isVoter || (pending != null && everyVoter(pending.config).includes(from))
    }
    default:
      // Fetch the sender's plan if it is newer, even if its message is rejected below. The leader may be a new server
      // that this node does not know yet.
      if (message.kind !== 'offer') pullPlanIfNewer(step, from, message.planIndex)
      if (state.blocked !== null) return false
      if (!isVoter) logRejectedMessage(step, from, 'lead', 'not a voter')
      return isVoter
  }
}
