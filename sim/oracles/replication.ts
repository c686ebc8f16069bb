/**
 * Checks rules 2 and 3 for replication: one vote per term and one plan per position, each persisted before it is sent,
 * and one properly elected leader per term.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { Message } from '../../src/core/protocol.ts'
import type { Durable, NodeState } from '../../src/core/state.ts'
import { isOnlyVoter } from '../engine/voters.ts'
import type { Machine } from '../machine/machine.ts'
import { contentOf, short } from './contents.ts'
import type { ReplicationOracle } from './types.ts'
import { isBefore, type LogPosition, type Violate } from './watch.ts'

interface Voter {
  readonly votes: Map<string, NodeId>
  readonly signed: Map<string, string>
  highestVote: number
  lastSigned: LogPosition
}

const NOWHERE: LogPosition = { term: -1, index: -1 }

export function createReplicationOracle(violate: Violate): ReplicationOracle {
  const voters = new Map<NodeId, Voter>()
  const leaders = new Map<string, NodeId>()
  const newest = new Map<string, { readonly term: number; readonly leader: NodeId }>()
  const signers = new Map<string, Set<NodeId>>()
  /** The latest leader term that each daemon process has followed. */
  const followed = new WeakMap<NodeState, { readonly era: string; readonly term: number }>()
  /** The log positions that the single voter of a large cluster has sent as patches. */
  const patchedAlone = new Map<string, NodeId>()

  const voterOf = (id: NodeId): Voter => {
    let voter = voters.get(id)
    if (voter === undefined) {
      voter = { votes: new Map(), signed: new Map(), highestVote: -1, lastSigned: NOWHERE }
      voters.set(id, voter)
    }
    return voter
  }

  const noteVote = (id: NodeId, era: string, inTerm: number, candidate: NodeId): void => {
    const { votes } = voterOf(id)
    const key = `${era} ${inTerm}`
    const known = votes.get(key)
    if (known !== undefined && known !== candidate) {
      violate(2, `${id} voted in term ${inTerm} for ${known} and for ${candidate}`)
    }
    votes.set(key, candidate)
  }

  const noteSigned = (id: NodeId, position: LogPosition, of: Plan): void => {
    const key = `${position.term}.${position.index}`
    const plan = contentOf(of)
    const { signed } = voterOf(id)
    const known = signed.get(`${of.era} ${key}`)
    if (known !== undefined && known !== plan) violate(2, `${id} signed two plans at ${key}`)
    signed.set(`${of.era} ${key}`, plan)
    const whole = `${key} ${plan}`
    const set = signers.get(whole) ?? new Set()
    set.add(id)
    signers.set(whole, set)
  }

  const noteVoting = (id: NodeId, durable: Durable, before: Durable | null): void => {
    const { voting } = durable
    const era = durable.certified?.plan.era ?? ''
    if (voting.vote !== null) noteVote(id, era, voting.term, voting.vote)
    if (voting.accepted !== null) noteSigned(id, voting.accepted, voting.accepted.plan)
    if (before === null) return
    if (voting.term < before.voting.term) {
      violate(2, `${id} went back from term ${before.voting.term} to ${voting.term}`)
    }
    if (
      voting.term === before.voting.term &&
      before.voting.vote !== null &&
      voting.vote !== before.voting.vote
    ) {
      violate(2, `${id} forgot its vote of term ${voting.term}`)
    }
    const held = before.voting.accepted
    const now = voting.accepted ?? durable.certified ?? NOWHERE
    const isSameGeneration = durable.certified?.plan.era === before.certified?.plan.era
    if (held !== null && isSameGeneration && isBefore(now, held)) {
      violate(2, `${id} forgot the entry that it signed at ${held.term}.${held.index}`)
    }
  }

  const votesFor = (key: string, id: string, electorate: readonly NodeId[]): NodeId[] =>
    electorate.filter((voter) => voters.get(voter)?.votes.get(key) === id)

  const isElected: ReplicationOracle['isElected'] = (era, inTerm, id, electorate) => {
    const key = `${era} ${inTerm}`
    return leaders.get(key) === id || votesFor(key, id, electorate).length * 2 > electorate.length
  }

  const checkLeader = (machine: Machine, inTerm: number): void => {
    const { id } = machine.keys
    const certified = machine.disk.durable?.certified
    if (certified == null) return
    const { era } = certified.plan
    const key = `${era} ${inTerm}`
    const known = leaders.get(key)
    if (known === id) return
    if (known !== undefined) violate(3, `term ${inTerm} has two leaders: ${known} and ${id}`)
    leaders.set(key, id)
    if (inTerm > (newest.get(era)?.term ?? -1)) newest.set(era, { term: inTerm, leader: id })
    const votes = votesFor(key, id, certified.plan.voters)
    if (votes.length * 2 <= certified.plan.voters.length) {
      violate(3, `${id} leads term ${inTerm} with the votes of ${votes.join(', ') || 'nobody'}`)
    }
  }

  const checkSent = (machine: Machine, to: NodeId, message: Message): void => {
    const { id } = machine.keys
    const { durable } = machine.disk
    switch (message.kind) {
      case 'lead':
      case 'offer':
        checkLeader(machine, message.term)
        return
      case 'poll': {
        if (message.pre) return
        noteVote(id, message.era, message.term, id)
        if ((durable?.voting.term ?? -1) < message.term) {
          violate(2, `${id} is a candidate in term ${message.term}, which is not on its disk`)
        }
        return
      }
      case 'poll.answer': {
        if (!message.granted && message.term > (durable?.voting.term ?? -1)) {
          violate(2, `${id} says that it is in term ${message.term}, which is not on its disk`)
        }
        if (message.pre || !message.granted) return
        noteVote(id, message.era, message.term, to)
        const voter = voterOf(id)
        voter.highestVote = Math.max(voter.highestVote, message.term)
        const voting = durable?.voting
        const isOnDisk =
          voting !== undefined &&
          (voting.term > message.term || (voting.term === message.term && voting.vote === to))
        if (!isOnDisk) violate(2, `${id} voted in term ${message.term} before it was on its disk`)
        return
      }
      case 'signed': {
        const voter = voterOf(id)
        const position = { term: message.term, index: message.index }
        if (voter.highestVote > message.term) {
          violate(2, `${id} signed in term ${message.term} after it voted in ${voter.highestVote}`)
        }
        if (isBefore(position, voter.lastSigned)) {
          violate(
            2,
            `${id} signed ${message.term}.${message.index} after ${voter.lastSigned.term}.${voter.lastSigned.index}`,
          )
        }
        voter.lastSigned = position
        const last = durable?.voting.accepted ?? durable?.certified ?? NOWHERE
        if (isBefore(last, position)) {
          violate(
            2,
            `${id} signed ${short(message.plan)} at ${message.term}.${message.index} before it was on its disk`,
          )
        }
        return
      }
      case 'plan.share': {
        // A single voter may send two plans after one write that covers both.
        const { certified } = message
        const isOnDisk = (durable?.certified?.index ?? -1) >= certified.index
        if (isOnlyVoter(id, certified.plan.voters) && isOnDisk) {
          noteSigned(id, certified, certified.plan)
        }
        return
      }
      case 'plan.patch': {
        // A patch does not contain the whole plan, so only its position is recorded.
        const { term, index } = message.certified
        const isOnDisk = (durable?.certified?.index ?? -1) >= index
        if (isOnlyVoter(id, message.patch.rest.voters) && isOnDisk) patchedAlone.set(`${term}.${index}`, id)
        return
      }
      default:
        return
    }
  }

  return {
    settled: ({ keys: { id }, state, disk }) => {
      if (state === null) return
      const { leaderTerm } = state.replication
      const era = disk.durable?.certified?.plan.era ?? ''
      const last = followed.get(state)
      if (last?.era === era && last.term === leaderTerm) return
      if (last?.era === era && leaderTerm < last.term)
        violate(3, `${id} follows a leader of term ${leaderTerm}, after that of term ${last.term}`)
      followed.set(state, { era, term: leaderTerm })
    },
    persisted: (id, durable, before) => {
      if (durable.voting !== before?.voting) noteVoting(id, durable, before)
      // A single voter signs and certifies an entry in one write.
      const { certified, eras, genesis } = durable
      // A cloned disk's previous state is unknown, so take the previous voters from the chain.
      const former =
        before?.certified?.plan.voters ??
        certified?.chain.at(-1)?.voters ??
        eras.at(-1)?.start.survivors ??
        genesis?.genesis.voters
      const wasOnly = isOnlyVoter(id, former)
      if (
        certified !== null &&
        certified !== before?.certified &&
        (wasOnly || isOnlyVoter(id, certified.plan.voters))
      ) {
        noteSigned(id, certified, certified.plan)
      }
    },
    sent: checkSent,
    signersOf: ({ term, index }, plan) => {
      const known = signers.get(`${term}.${index} ${plan}`) ?? new Set()
      const alone = patchedAlone.get(`${term}.${index}`)
      return alone === undefined ? known : new Set([...known, alone])
    },
    isElected,
    hadLeader: (era, inTerm, electorate) =>
      leaders.has(`${era} ${inTerm}`) || electorate.some((id) => isElected(era, inTerm, id, electorate)),
    newest: (era) => newest.get(era) ?? null,
  }
}
