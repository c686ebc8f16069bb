/**
 * A model of bootstrap in which any machine may become a candidate at any time. With three machines and an `expect` of
 * two, any two form a quorum, and the third is the one unexpected machine that rule 1 tolerates.
 */

import { millis } from '../../src/core/base/ids.ts'
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import { initialReplicationState } from '../../src/core/consensus/roles.ts'
import type { Genesis } from '../../src/core/plan/genesis.ts'
import type { NodeState } from '../../src/core/state.ts'
import { CLUSTER } from '../engine/defaults.ts'
import { contentOf } from '../oracles/contents.ts'
import { LONG_AGO, type Model, type ModelBounds, NOW, TIMER } from './model.ts'
import { disableTimers } from './times.ts'

/** An independent quorum formula, because the core's may have a planted bug. */
const quorumOf = (expect: number): number => (expect === 1 ? 1 : Math.floor((expect + 1) / 2) + 1)

const genesisText = (genesis: Genesis): string => contentOf(genesis)

const isCandidateIn = ({ bootstrap }: NodeState, term: number): boolean => bootstrap.candidacy?.term === term

/** Whether the candidacy for this term is over. A new candidacy always uses a term above those on disk. */
const isCandidacyOver = (state: NodeState, term: number): boolean =>
  !isCandidateIn(state, term) && (state.durable.founding.term >= term || state.durable.genesis !== null)

export function bootstrapModel(
  machines: number,
  expect: number,
  bounds: ModelBounds,
  cluster: Partial<ClusterSettings> = {},
): Model {
  return {
    name: `bootstrap of ${machines} machines that expect ${expect}`,
    machines,
    expect,
    bounds,
    cluster: { ...CLUSTER, ...cluster },
    deliveredKinds: new Set([
      'prepare',
      'promise',
      'founding.refused',
      'propose',
      'accepted',
      'genesis.share',
    ]),
    moves: [
      {
        name: 'campaigns',
        nextEvent: ({ bootstrap, durable }) => {
          if (bootstrap.candidacy !== null || durable.genesis !== null) return null
          if (durable.founding.term >= bounds.terms) return null
          bootstrap.nextCandidacyAt = millis(LONG_AGO)
          bootstrap.readySince = millis(LONG_AGO)
          return TIMER
        },
      },
      {
        name: 'stops waiting for the remaining machines',
        nextEvent: ({ bootstrap: { candidacy } }) => {
          if (candidacy === null || candidacy.quorumAt === null || candidacy.proposal !== null) return null
          candidacy.quorumAt = millis(LONG_AGO)
          return TIMER
        },
      },
    ],
    disks: [],
    messages: [],
    shares: () => [],
    settle: (state) => {
      disableTimers(state)
      const { bootstrap, durable } = state
      // The replication model covers how a voter starts.
      bootstrap.hasAccepted = false
      // Before another candidacy, a machine writes a new term and so gets new random numbers.
      if (bootstrap.candidacy === null) state.derivedSecretCount = 0
      if (durable.genesis === null) return
      state.replication = initialReplicationState(millis(NOW))
      state.staleDiskCheck.until = null
    },
    isOver: ({ sender, message }, receiver, from) => {
      const { durable } = receiver
      const { term, candidate, accepted } = durable.founding
      if (durable.genesis !== null) return true
      switch (message.kind) {
        case 'promise':
        case 'accepted':
        case 'founding.refused': {
          const about = message.kind === 'promise' ? message.promise.term : message.term
          if (message.kind === 'founding.refused' && message.reason === 'formed') return true
          if (!isCandidateIn(receiver, about)) return term >= about
          const { candidacy } = receiver.bootstrap
          return message.kind === 'promise'
            ? candidacy?.proposal !== null
            : message.kind === 'accepted' && candidacy?.acceptances.has(sender) === true
        }
        case 'prepare':
          return term >= message.term && isCandidacyOver(from, message.term)
        case 'propose': {
          const isAnswered =
            term > message.term ||
            (term === message.term &&
              (candidate !== sender || accepted?.layers.at(-1)?.term === message.term))
          return isAnswered && isCandidacyOver(from, message.term)
        }
        default:
          return false
      }
    },
    onDisk: (id, { founding, genesis }) => {
      const { term, candidate, accepted } = founding
      return [
        ...(candidate === null ? [] : [{ rule: 2, key: `${id} promised ${term}`, value: candidate }]),
        ...(accepted === null
          ? []
          : [
              {
                rule: 2,
                key: `${id} accepted ${accepted.layers.at(-1)?.term}`,
                value: genesisText(accepted.genesis),
              },
            ]),
        ...(genesis === null ? [] : [{ rule: 1, key: 'the genesis', value: genesisText(genesis.genesis) }]),
      ]
    },
    statedValues: ({ sender, receiver, message }) => {
      switch (message.kind) {
        case 'promise':
          return [{ rule: 2, key: `${sender} promised ${message.promise.term}`, value: receiver }]
        case 'accepted':
          return [{ rule: 2, key: `${sender} says to accept ${message.term}`, value: message.genesis }]
        case 'propose':
          return [
            {
              rule: 2,
              key: `${sender} proposed ${message.term}`,
              value: genesisText(message.proposal.genesis),
            },
          ]
        case 'genesis.share':
          return [{ rule: 1, key: 'the genesis', value: genesisText(message.certified.genesis) }]
        default:
          return []
      }
    },
    checkStep: (before, after, id, said) => {
      const acceptedTerm = after.founding.accepted?.layers.at(-1)?.term ?? -1
      const held = before.founding.accepted?.layers.at(-1)?.term ?? -1
      if (after.founding.term < before.founding.term || acceptedTerm < held)
        return { rule: 2, message: `${id} went back in term, or forgot what it accepted` }
      const promised = before.founding
      if (
        after.founding.term === promised.term &&
        ![null, after.founding.candidate].includes(promised.candidate)
      )
        return { rule: 2, message: `${id} changed its promise of term ${promised.term}` }
      if (before.genesis !== null && after.genesis === null)
        return { rule: 2, message: `${id} forgot its genesis` }
      for (const { receiver, message } of said) {
        const { term, candidate } = after.founding
        switch (message.kind) {
          case 'promise': {
            const { promise } = message
            if (term < promise.term || (term === promise.term && candidate !== receiver))
              return { rule: 2, message: `${id} promised term ${promise.term}, which is not on its disk` }
            if (acceptedTerm < promise.term && (promise.accepted?.term ?? -1) < acceptedTerm)
              return { rule: 2, message: `${id} promises without saying what it accepted` }
            break
          }
          case 'accepted':
            if (acceptedTerm < message.term)
              return { rule: 2, message: `${id} accepted in term ${message.term}, which is not on its disk` }
            if (term > message.term)
              return { rule: 2, message: `${id} accepts in term ${message.term} after it promised ${term}` }
            break
          case 'prepare':
            if (term < message.term)
              return {
                rule: 2,
                message: `${id} is a candidate in term ${message.term}, which is not on its disk`,
              }
            break
          default:
            break
        }
      }
      return null
    },
    // A received genesis needs no check, because the machine that certified it was checked.
    needsProof: (before, after, said) =>
      before.genesis === null && after.genesis !== null && said.some(({ kind }) => kind === 'genesis.share'),
    checkProof: ({ genesis }, id, disks) => {
      if (genesis === null) return null
      const { term } = genesis.certificate
      const text = genesisText(genesis.genesis)
      // Acceptances in later terms count too, because those terms must have adopted this genesis.
      const acceptors = [...disks].filter(([, { founding }]) => {
        const { accepted } = founding
        return (
          accepted !== null &&
          (accepted.layers.at(-1)?.term ?? -1) >= term &&
          genesisText(accepted.genesis) === text
        )
      })
      const signers = new Set(genesis.certificate.acceptances.map(({ node }) => node))
      const count = acceptors.filter(([node]) => signers.has(node)).length
      return count < quorumOf(genesis.genesis.expect)
        ? { rule: 9, message: `${id} holds a genesis that only ${count} really accepted in term ${term}` }
        : null
    },
  }
}
