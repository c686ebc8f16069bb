/**
 * Compares each message's term before its handler runs (Raft §5.1):
 *
 *                             earlier term           own term               later term
 *       from a leader         is told the own term   follow it              enter it, then follow
 *       vote request          no                     vote or not            enter it, then vote or not
 *       pre-vote request      no                     would vote or not      the same: nobody enters it yet
 *       answer                too late               count it               enter it
 */
import { generationTag, type NodeId, type Term, term } from '../base/ids.ts'
import { refuse, type Step } from '../base/step.ts'
import { TERM_JUMP_MAX } from '../base/timing.ts'
import { everyVoter } from '../plan/joint-config.ts'
import type { Message, MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { hearsLeader, refuseVote } from './election.ts'
import { pullNewer } from './plan-sync.ts'
import { isRecalling } from './recall.ts'
import { enterTerm } from './roles.ts'
import { votersOf } from './voters.ts'

type OfTerm = MessageOf<'poll' | 'poll.answer' | 'offer' | 'lead' | 'beat.answer'>

/** A node's word on another one's term is hearsay. Signatures and plans prove their own. */
const claimsTerm = (message: Message): message is OfTerm => {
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

/** @returns whether its handler should hear the message */
export function checkTerm(step: Step, from: NodeId, message: Message): boolean {
  if (!claimsTerm(message)) return true
  const { state } = step
  if (!isOfGeneration(state, message) || !mayClaim(step, from, message)) return false
  const { role, leaderTerm } = state.replication
  const isAsked = message.kind === 'poll' || message.kind === 'poll.answer'
  if (isAsked || role !== 'idle') return catchUpTerm(step, from, message)
  // An agent may have voted in a later term, for a loser. It follows whoever leads the others.
  return message.term >= leaderTerm && message.term <= leaderTerm + TERM_JUMP_MAX
}

/** For voters, and for agents that become one with this message. */
export function catchUpTerm(step: Step, from: NodeId, message: OfTerm): boolean {
  const { state } = step
  const own = state.durable.voting.term
  const said = termOf(message)
  if (message.kind === 'poll.answer' && message.granted) return said === own
  if (said < own) {
    if (message.kind !== 'poll.answer') refuseVote(step, from, message.kind === 'poll' && message.pre)
    return false
  }
  // Pre-votes start no term, and neither do candidates that a living leader keeps from winning.
  const isVain = message.kind === 'poll' && (message.pre || hearsLeader(step, from))
  if (said === own || isVain) return true
  enterTerm(step, towards(own, said))
  return said === state.durable.voting.term
}

/** Pre-vote requests, and granted pre-votes, name the sender's next term. */
function termOf(message: OfTerm): Term {
  const isOfNext =
    message.kind === 'poll' ? message.pre : message.kind === 'poll.answer' && message.pre && message.granted
  return isOfNext ? term(message.term - 1) : message.term
}

/** So that no liar uses up the numbers. Repeated, it catches up on thousands of missed elections. */
const towards = (own: Term, said: Term): Term => term(Math.min(said, own + TERM_JUMP_MAX))

/** Heartbeats carry only the era's tag. */
const isOfGeneration = ({ root }: NodeState, { era }: OfTerm): boolean =>
  root !== null && (era === root.id || era === generationTag(root.id))

function mayClaim(step: Step, from: NodeId, message: OfTerm): boolean {
  const { state } = step
  const isVoter = votersOf(state).includes(from)
  switch (message.kind) {
    case 'poll':
      if (!isVoter) refuse(step, from, 'poll', 'not a voter')
      // Agents vote, too (Raft §4.1). Example: leader *l* adds *c* as the fourth voter beside *a*, *b* and
      // itself. *a* signs that, and *l* dies. *a* now needs three of four votes, so *c* must vote, although
      // its own plan does not make it a voter yet.
      return isVoter && state.blocked === null && !isRecalling(state)
    case 'poll.answer': {
      // *a*, the only voter, proposes the entry that adds *b*. *b* may already refuse with a higher term.
      const pending = state.replication.leadership?.pending
      return isVoter || (pending != null && everyVoter(pending.config).includes(from))
    }
    default:
      // The sender may be a voter in a plan that is missing here.
      if (message.kind !== 'offer') pullNewer(step, from, message.planIndex)
      if (state.blocked !== null) return false
      if (!isVoter) refuse(step, from, 'lead', 'not a voter')
      return isVoter
  }
}
