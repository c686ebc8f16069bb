/**
 * A model of log replication and leader changes, which over-approximates the real behaviour. Pre-vote, leader
 * stickiness and check-quorum only restrict behaviour, so any voter may become a candidate at any time. A leader that
 * has stepped down is equivalent to one whose messages are lost. Any machine may send a certified plan to any other at
 * any time, which represents pulls, gossip and heartbeats.
 */

import { millis, type NodeId, term as termOf } from '../../src/core/base/ids.ts'
import type { Leadership } from '../../src/core/consensus/state.ts'
import { votersOf } from '../../src/core/consensus/voters.ts'
import type { PlanChange } from '../../src/core/plan/change-schema.ts'
import { isLeaving, type Plan } from '../../src/core/plan/plan.ts'
import type { Durable, NodeState } from '../../src/core/state.ts'
import { contentOf } from '../oracles/contents.ts'
import {
  FAR_FUTURE,
  LONG_AGO,
  type Model,
  type ModelBounds,
  type SentMessage,
  type StatedValue,
  TIMER,
  type Transition,
} from './model.ts'
import { disableTimers } from './times.ts'

/** Asserts each history entry, so that a plan that skips an entry conflicts with plans that have it. */
const historyOf = (plan: Plan): StatedValue[] =>
  plan.history.map((line, i) => ({
    rule: 3,
    key: `line ${i} of the certified history`,
    value: JSON.stringify(line),
  }))

const continues = (plan: Plan, earlier: Plan): boolean =>
  earlier.history.every((line, i) => JSON.stringify(line) === JSON.stringify(plan.history[i]))

export interface ReplicationSetup {
  readonly name: string
  readonly bounds: ModelBounds
  readonly cluster: Model['cluster']
  readonly disks: readonly Durable[]
  readonly messages: readonly SentMessage[]
  /** Returns at most two changes that a leader may propose. */
  readonly wanted: (plan: Plan) => readonly PlanChange['what'][]
}

export function replicationModel({
  name,
  bounds,
  cluster,
  disks,
  messages,
  wanted,
}: ReplicationSetup): Model {
  const machines = disks.length
  /** The terms in the initial state do not count towards the bound. */
  const highest = bounds.terms + Math.max(...disks.map(({ voting }) => voting.term))
  const asked = (word: string, choice: number): Transition => ({
    name: word,
    nextEvent: ({ replication: { leadership }, durable: { certified, voting } }) => {
      if (leadership === null || certified === null) return null
      const what = wanted((voting.accepted ?? certified).plan)[choice]
      if (what === undefined || leadership.queue.some(({ kind }) => kind === what.kind)) return null
      leadership.queue.push(what)
      return TIMER
    },
  })
  return {
    name,
    machines,
    expect: machines,
    bounds,
    cluster,
    deliveredKinds: new Set(['poll', 'poll.answer', 'offer', 'signed', 'certify', 'join']),
    moves: [
      {
        name: 'campaigns',
        nextEvent: (state) => {
          const { id, replication, durable } = state
          const { term } = durable.voting
          const era = durable.certified?.plan.era
          if (replication.role === 'idle' || term >= highest || era === undefined) return null
          if (durable.certified !== null && isLeaving(durable.certified.plan, id)) return null
          const all = votersOf(state)
          const peer = all.find((voter) => voter !== id)
          Object.assign(replication, { role: 'pre-candidate', leadership: null })
          replication.votes.clear()
          if (peer === undefined) {
            replication.electionAt = millis(LONG_AGO)
            return TIMER
          }
          for (const voter of all) replication.votes.set(voter, new Uint8Array())
          const asked = termOf(term + 1)
          const message = { kind: 'poll.answer', pre: true, era, term: asked, granted: true } as const
          return { kind: 'message', from: peer, message: { ...message, signature: null } }
        },
      },
      asked('is asked for a change', 0),
      asked('is asked for another change', 1),
      {
        // This happens once per leadership, to keep the state space finite.
        name: 'stops waiting for the second voter',
        nextEvent: ({ replication: { leadership } }) => {
          if (leadership?.pending?.withdrawAt == null || leadership.withdrawnIndex > 0) return null
          leadership.pending = { ...leadership.pending, withdrawAt: millis(LONG_AGO) }
          return TIMER
        },
      },
    ],
    disks,
    messages,
    shares: (before, { certified }) =>
      certified === null || certified === before.certified ? [] : [{ kind: 'plan.share', certified }],
    settle: (state) => {
      disableTimers(state)
      const { replication, durable } = state
      if (replication.role !== 'candidate') replication.votes.clear()
      const { leadership } = replication
      const led =
        leadership === null ? { leaderTerm: durable.voting.term } : { leadership: settled(leadership) }
      Object.assign(replication, { leader: null, ...led })
    },
    isOver: (letter, receiver, sender) => isOver(letter, receiver, sender, highest),
    onDisk: (id, { voting, certified }) => [
      ...(voting.vote === null
        ? []
        : [{ rule: 2, key: `${id} voted in ${voting.term}`, value: voting.vote }]),
      ...(voting.accepted === null
        ? []
        : [
            {
              rule: 2,
              key: `${id} signed ${voting.accepted.term}.${voting.accepted.index}`,
              value: contentOf(voting.accepted.plan),
            },
          ]),
      ...(certified === null
        ? []
        : [
            { rule: 3, key: `certified plan ${certified.index}`, value: contentOf(certified.plan) },
            ...historyOf(certified.plan),
          ]),
    ],
    statedValues: ({ sender, receiver, message }) => {
      switch (message.kind) {
        case 'poll':
          return message.pre ? [] : [{ rule: 2, key: `${sender} voted in ${message.term}`, value: sender }]
        case 'poll.answer':
          return message.pre || !message.granted
            ? []
            : [{ rule: 2, key: `${sender} voted in ${message.term}`, value: receiver }]
        case 'offer':
          return [
            { rule: 3, key: `leader of term ${message.term}`, value: sender },
            { rule: 3, key: `offered at ${message.term}.${message.index}`, value: message.plan },
          ]
        case 'signed':
          return [{ rule: 3, key: `offered at ${message.term}.${message.index}`, value: message.plan }]
        case 'plan.share': {
          const { index, plan } = message.certified
          return [{ rule: 3, key: `certified plan ${index}`, value: contentOf(plan) }, ...historyOf(plan)]
        }
        default:
          return []
      }
    },
    checkStep: (before, after, id, said) => {
      const [was, is] = [before.voting, after.voting]
      if (is.term < was.term) return { rule: 2, message: `${id} went back to term ${is.term}` }
      if (is.term === was.term && was.vote !== null && is.vote !== was.vote)
        return { rule: 2, message: `${id} changed its vote of term ${is.term}` }
      if (after.restored) return { rule: 2, message: `${id} wrongly reports a stale disk` }
      const [index, earlier] = [after.certified?.index ?? -1, before.certified?.index ?? -1]
      if (index < earlier) return { rule: 3, message: `${id} went back from plan ${earlier} to ${index}` }
      if (isBefore(lastOf(after), lastOf(before)))
        return { rule: 2, message: `${id} forgot the entry that it signed` }
      for (const { receiver, message } of said) {
        if (message.kind === 'poll.answer' && message.granted && !message.pre) {
          if (is.term !== message.term || is.vote !== receiver)
            return { rule: 2, message: `${id} votes in term ${message.term}, which is not on its disk` }
        } else if (message.kind === 'poll' && !message.pre) {
          if (is.term !== message.term || is.vote !== id)
            return {
              rule: 2,
              message: `${id} is a candidate in term ${message.term}, which is not on its disk`,
            }
        } else if (message.kind === 'signed' || message.kind === 'offer') {
          if (is.term !== message.term)
            return { rule: 2, message: `${id} signs in term ${message.term} while in ${is.term}` }
          // A single voter signs last when it adds a second voter.
          const isSecond = message.kind === 'offer' && after.certified?.plan.voters.length === 1
          if (isBefore(lastOf(after), message) && !isSecond)
            return {
              rule: 2,
              message: `${id} signs ${message.term}.${message.index}, which is not on its disk`,
            }
        }
      }
      return null
    },
    needsProof: (before, after, said) =>
      said.some(({ kind }) => kind === 'offer') ||
      (after.certified !== before.certified && said.some(({ kind }) => kind === 'certify')),
    checkProof: ({ certified, voting, genesis }, id, all) => {
      if (certified === null || genesis === null) return null
      const former = [genesis.genesis.voters, ...certified.chain.map(({ voters }) => voters)]
      const isMajority = (
        voters: readonly NodeId[],
        test: (disk: Durable, voter: NodeId) => boolean,
      ): boolean =>
        [...all].filter(([voter, disk]) => voters.includes(voter) && test(disk, voter)).length * 2 >
        voters.length
      const holds = ({ voting: { accepted }, certified: other }: Durable): boolean =>
        (accepted !== null && continues(accepted.plan, certified.plan)) ||
        (other !== null && continues(other.plan, certified.plan))
      // Majorities of both the old and the new voters must have stored the plan.
      if (![former.at(-1) ?? [], certified.plan.voters].every((voters) => isMajority(voters, holds)))
        return { rule: 3, message: `${id} certified plan ${certified.index}, which no majority has on disk` }
      // A voter in a later term may have voted for this leader, which may have changed its voters since.
      const { term } = voting
      const isElected = [...former, certified.plan.voters].some((voters) =>
        isMajority(voters, ({ voting: other }) => other.term > term || other.vote === id),
      )
      return isElected ? null : { rule: 3, message: `${id} leads term ${term} without a majority's votes` }
    },
  }
}

/**
 * Normalises the leader's state. Only the DHT record needs the votes and the chain, and a transition handles
 * withdrawing an uncommitted entry.
 */
function settled(leadership: Leadership): Leadership {
  const { pending } = leadership
  const waits = pending !== null && pending.withdrawAt !== null
  return {
    ...leadership,
    votes: [],
    chain: [],
    pending: waits ? { ...pending, withdrawAt: millis(FAR_FUTURE) } : pending,
  }
}

interface Position {
  readonly term: number
  readonly index: number
}

const isBefore = (a: Position, b: Position): boolean =>
  a.term < b.term || (a.term === b.term && a.index < b.index)

function lastOf({ voting, certified }: Durable): Position {
  const known: Position = certified ?? { term: -1, index: -1 }
  return voting.accepted !== null && isBefore(known, voting.accepted) ? voting.accepted : known
}

/** Whether the candidacy for this term is over. A new candidacy always uses a term above the one on disk. */
const isCandidacyOver = ({ durable, replication }: NodeState, term: number): boolean =>
  durable.voting.term > term || (durable.voting.term === term && replication.role !== 'candidate')

/** Whether the leader no longer waits for this voter's signature on the entry. */
function isCounted({ replication }: NodeState, voter: NodeId, { index }: Position): boolean {
  const offer = replication.leadership?.pending ?? null
  return offer === null || offer.entry.index > index || offer.signatures.has(voter)
}

/**
 * A refusal carries its sender's term, which may be higher. A message that can cause a refusal is therefore obsolete
 * only once its own sender is in the highest term.
 */
function isOver(
  { sender, message }: SentMessage,
  receiver: NodeState,
  from: NodeState,
  highest: number,
): boolean {
  const { voting, certified } = receiver.durable
  const { role } = receiver.replication
  const index = certified?.index ?? -1
  switch (message.kind) {
    case 'poll.answer':
      if (!message.granted || message.pre) return message.term <= voting.term
      // A duplicate vote can still have an effect if a voter change has reduced the quorum.
      return isCandidacyOver(receiver, message.term)
    case 'poll': {
      if (from.durable.voting.term < highest) return false
      if (voting.term !== message.term) return voting.term > message.term
      return voting.vote !== null && (voting.vote !== sender || isCandidacyOver(from, message.term))
    }
    case 'offer': {
      if (from.durable.voting.term < highest || voting.term < message.term) return false
      if (voting.term > message.term) return true
      // A losing candidate learns of its defeat from this message.
      if (role === 'candidate') return false
      if (index >= message.index) return true
      const { accepted } = voting
      return accepted !== null && !isBefore(accepted, message) && isCounted(from, receiver.id, message)
    }
    case 'signed': {
      if (voting.term !== message.term) return voting.term > message.term
      return isCounted(receiver, sender, message)
    }
    case 'certify':
      return message.index <= index
    case 'plan.share':
      return message.certified.index <= index
    case 'join':
      return certified?.plan.members.some(({ id }) => id === sender) ?? false
    default:
      return false
  }
}
