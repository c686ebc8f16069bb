/**
 * Builds and verifies the Paxos proposals for a new cluster (rule 1 of docs/protocol.md). Paxos requires a proposer to
 * adopt a proposal that the promises report as already accepted. Acceptors verify this, so that no proposer can ignore
 * an accepted proposal.
 *
 * A proposal has one entry in `layers` for each Paxos round in which it was proposed, with the promises of that round.
 */
import { encode, sameBytes, statement } from '../base/codec.ts'
import type { Statement } from '../base/crypto.ts'
import type { Digest, NodeId, Term } from '../base/ids.ts'
import { FIRST_LEVEL } from '../base/levels.ts'
import { deriveSecret, type Step } from '../base/step.ts'
import { settingsAtLevel } from '../old-formats/settings.ts'
import {
  type BootstrapMember,
  bootstrapQuorum,
  computeGenesisId,
  GENESIS_ROUNDS_MAX,
  type Genesis,
  genesisWithoutSecrets,
} from '../plan/genesis.ts'
import { type ServerRanking, serverRankingFor } from '../plan/server-choice.ts'
import type { BootstrapPromise, Proposal, ProposalLayer } from '../protocol.ts'

/** Whether the proposal has no room for another Paxos round. A node could neither send nor read a longer proposal. */
export const isProposalExhausted = (proposal: Proposal | null): boolean =>
  proposal !== null && proposal.layers.length >= GENESIS_ROUNDS_MAX

export const promiseStatement = (
  networkId: Digest,
  promise: Omit<BootstrapPromise, 'signature'>,
): Statement =>
  statement(
    'promise',
    networkId,
    promise.node,
    promise.term,
    promise.candidate,
    promise.expect,
    promise.accepted,
    promise.claim,
  )

export function isValidPromise(
  step: Step,
  promise: BootstrapPromise,
  inTerm: Term,
  candidate: NodeId,
): boolean {
  const { settings } = step.state
  return (
    promise.term === inTerm &&
    promise.candidate === candidate &&
    promise.expect === settings.expect &&
    (promise.accepted === null || promise.accepted.term < promise.term) &&
    (settings.founders === null || settings.founders.includes(promise.node)) &&
    step.crypto.verify(promise.node, promiseStatement(settings.networkId, promise), promise.signature)
  )
}

/** Checks a peer's claim to have accepted a cluster proposal: the attached proposal must be valid and match. */
export function provesAccepted(
  step: Step,
  accepted: { readonly term: Term; readonly genesis: Digest },
  proposal: Proposal | null,
): boolean {
  return (
    proposal !== null &&
    proposal.layers.at(-1)?.term === accepted.term &&
    computeGenesisId(step.crypto, proposal.genesis) === accepted.genesis &&
    proposalError(step, proposal) === null
  )
}

export const proposalStatement = (
  networkId: Digest,
  expect: number,
  inTerm: Term,
  genesisId: Digest,
): Statement => statement('proposal', networkId, expect, inTerm, genesisId)

/** Returns the accepted proposal with the highest term among the promises, which Paxos requires a proposer to adopt. */
export function highestAccepted(
  promises: Iterable<BootstrapPromise>,
): { term: Term; genesis: Digest } | null {
  let highest: { term: Term; genesis: Digest } | null = null
  for (const { accepted } of promises) {
    if (accepted !== null && (highest === null || accepted.term > highest.term)) highest = accepted
  }
  return highest
}

export function newGenesis(step: Step, promises: readonly BootstrapPromise[]): Genesis {
  const { state, crypto } = step
  const { cluster } = state.settings

  const content = genesisContent(
    step,
    promises,
    settingsAtLevel(FIRST_LEVEL, cluster),
    serverRankingFor(cluster),
  )

  const secret = deriveSecret(step, 'servers')
  const secrets = content.voters.map((node) => {
    const sealKey = content.members.find((member) => member.id === node)?.sealKey ?? new Uint8Array(32)
    return {
      node,
      sealed: crypto.seal(sealKey, `servers ${state.settings.networkId}`, secret, deriveSecret(step, node)),
    }
  })

  return { ...content, secrets }
}

function genesisContent(
  step: Step,
  promises: readonly BootstrapPromise[],
  cluster: Genesis['settings'],
  ranking: ServerRanking,
) {
  const { network, networkId, expect } = step.state.settings
  const initialMembers = promises.map(({ node, claim }): BootstrapMember => ({ node, claim }))
  return genesisWithoutSecrets(step.crypto, network, networkId, expect, cluster, initialMembers, ranking)
}

/** Returns why a genesis proposal is invalid, or null if it is consistent with its Paxos promises. */
export function proposalError(step: Step, proposal: Proposal): string | null {
  const { crypto } = step
  const { genesis, layers } = proposal
  const genesisId = computeGenesisId(crypto, genesis)

  let previousLayer: ProposalLayer | null = null
  for (const layer of layers) {
    const error = layerError(step, layer, genesisId)
    if (error !== null) return error

    const highest = highestAccepted(layer.promises)
    if (previousLayer === null) {
      if (highest !== null) return 'its promises name an accepted genesis, but it proposes another'
    } else if (highest === null || highest.term !== previousLayer.term || highest.genesis !== genesisId) {
      return 'it is not the highest accepted genesis of its promises'
    }
    previousLayer = layer
  }

  const firstLayer = layers[0]
  if (firstLayer === undefined) return 'it has no promises'
  const { secrets, ...content } = genesis

  const followsFrom = (ranking: ServerRanking): boolean =>
    sameBytes(encode(content), encode(genesisContent(step, firstLayer.promises, genesis.settings, ranking)))

  // A proposal that an earlier release accepted and stored may rank the servers by size alone.
  if (!followsFrom(serverRankingFor(genesis.settings)) && !followsFrom('size')) {
    return 'its genesis does not follow from its promises'
  }

  const sealedTo = secrets.map((secret) => secret.node)
  if (sealedTo.join() !== genesis.voters.join()) return 'its secrets are not sealed to its servers'
  return null
}

function layerError(step: Step, layer: ProposalLayer, genesisId: Digest): string | null {
  const { networkId, expect } = step.state.settings
  const nodes = new Set(layer.promises.map((promise) => promise.node))
  if (nodes.size !== layer.promises.length || nodes.size < bootstrapQuorum(expect)) return 'it lacks a quorum'

  if (!layer.promises.every((promise) => isValidPromise(step, promise, layer.term, layer.candidate))) {
    return 'a promise in it is not valid'
  }

  const signedData = proposalStatement(networkId, expect, layer.term, genesisId)
  return step.crypto.verify(layer.candidate, signedData, layer.signature)
    ? null
    : 'its candidate did not sign it'
}
