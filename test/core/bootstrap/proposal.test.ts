/** A proposal is accepted only if it follows from a quorum of valid promises (rule 1). */
import { describe, expect, test } from 'vitest'
import { digest, term } from '../../../src/core/base/ids.ts'
import {
  promiseStatement,
  proposalError,
  proposalStatement,
  provesAccepted,
} from '../../../src/core/bootstrap/proposal.ts'
import { computeGenesisId, type Genesis } from '../../../src/core/plan/genesis.ts'
import type { BootstrapPromise, MessageOf, Proposal, ProposalLayer } from '../../../src/core/protocol.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, createWorld, logged, sent, stepOf, type TestWorld } from '../harness.ts'

const OTHER_ID = digest('e'.repeat(64))

const proposeOf = (actor: Actor): MessageOf<'propose'> => defined(sent(actor, 'propose').at(-1))

/** Intercepts a valid proposal that only its candidate has accepted. */
async function interceptProposal(): Promise<{
  world: TestWorld
  candidate: Actor
  acceptor: Actor
  message: MessageOf<'propose'>
}> {
  const world = await createWorld({ count: 3, off: () => true })
  world.drop = (_from, _to, message) => message.kind === 'propose'
  for (const actor of world.actors) world.switchOn(actor)
  world.until(() => world.actors.some((actor) => sent(actor, 'propose').length > 0))
  const candidate = defined(world.actors.find((actor) => sent(actor, 'propose').length > 0))
  const acceptor = defined(world.actors.find((actor) => actor !== candidate))
  return { world, candidate, acceptor, message: proposeOf(candidate) }
}

const refused = (actor: Actor): string[] =>
  logged(actor, 'message.refused').map(({ fields }) => String(fields.why))

/** Signs modified messages again, so that only the modification is invalid. */
function signers({ world, candidate }: { world: TestWorld; candidate: Actor }) {
  const { networkId, expect: expected } = candidate.settings
  const keysOf = (id: Actor['id']) => (world.actors.find((actor) => actor.id === id) ?? candidate).keys
  const promise = (
    { signature: _, ...unsigned }: BootstrapPromise,
    changes: Partial<BootstrapPromise>,
  ): BootstrapPromise => {
    const content = { ...unsigned, ...changes }
    return { ...content, signature: keysOf(content.node).crypto.sign(promiseStatement(networkId, content)) }
  }
  const layer = (
    genesis: Genesis,
    { promises }: ProposalLayer,
    inTerm: number,
    changes: Partial<BootstrapPromise>,
  ): ProposalLayer => {
    const id = computeGenesisId(candidate.keys.crypto, genesis)
    const at = { term: term(inTerm), candidate: candidate.id }
    return {
      ...at,
      promises: promises.map((one) => promise(one, { ...at, ...changes })),
      signature: candidate.keys.crypto.sign(proposalStatement(networkId, expected, at.term, id)),
    }
  }
  return { promise, layer }
}

describe('in the Paxos round of bootstrap, a node', () => {
  test('accepts a valid genesis proposal and saves the proposal to disk', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    world.receive(acceptor, candidate.id, message)
    expect(sent(acceptor, 'accepted')).toHaveLength(1)
    expect(acceptor.disk?.founding.accepted?.layers.at(-1)?.term).toBe(message.term)
  })

  test('rejects a genesis proposal that lacks a quorum of promises', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    const layer = defined(message.proposal.layers[0])
    const layers = [{ ...layer, promises: layer.promises.slice(0, 2) }]
    world.receive(acceptor, candidate.id, { ...message, proposal: { ...message.proposal, layers } })
    expect(sent(acceptor, 'accepted')).toEqual([])
    expect(refused(acceptor)).toContain('it lacks a quorum')
  })

  test('rejects a genesis proposal that repeats one promise to reach the quorum', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    const [layer] = atLeast(1, message.proposal.layers)
    const one = defined(layer?.promises[0])
    const layers = [{ ...layer, promises: [one, one, one] }]
    world.receive(acceptor, candidate.id, { ...message, proposal: { ...message.proposal, layers } })
    expect(refused(acceptor)).toContain('it lacks a quorum')
  })

  test('rejects a genesis proposal that includes a promise with an invalid signature', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    const layer = defined(message.proposal.layers[0])
    const promises = layer.promises.map((promise) => ({ ...promise, claim: { ...promise.claim, cpus: 64 } }))
    const layers = [{ ...layer, promises }]
    world.receive(acceptor, candidate.id, { ...message, proposal: { ...message.proposal, layers } })
    expect(refused(acceptor)).toContain('a promise in it is not valid')
  })

  test('rejects a proposed genesis that was modified after the proposer signed it', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    const { genesis, layers } = message.proposal
    const altered = { ...genesis, nextAddress: genesis.nextAddress + 1 }
    world.receive(acceptor, candidate.id, { ...message, proposal: { genesis: altered, layers } })
    expect(sent(acceptor, 'accepted')).toEqual([])
    // The candidate's signature covers the original genesis.
    expect(refused(acceptor)).toContain('its candidate did not sign it')
  })

  test('rejects a genesis proposal after making a promise for a higher term', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    world.receive(acceptor, 'nobody' as Actor['id'], {
      kind: 'prepare',
      term: term(message.term + 1),
      expect: 3,
    })
    world.receive(acceptor, candidate.id, message)
    expect(sent(acceptor, 'accepted')).toEqual([])
    expect(sent(acceptor, 'founding.refused').at(-1)).toMatchObject({
      reason: 'term',
      promised: message.term + 1,
    })
  })

  test('sends no more promises for a term in which it has already accepted a proposal', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    world.receive(acceptor, candidate.id, message)
    expect(sent(acceptor, 'accepted')).toHaveLength(1)
    const before = sent(acceptor, 'promise').length
    world.receive(acceptor, candidate.id, { kind: 'prepare', term: message.term, expect: 3 })
    expect(sent(acceptor, 'promise')).toHaveLength(before)
  })

  test('rejects a second, different genesis proposal in the same term, even after a restart', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    world.receive(acceptor, candidate.id, message)
    world.switchOff(acceptor)
    world.switchOn(acceptor)
    world.receive(acceptor, candidate.id, message)
    expect(sent(acceptor, 'accepted')).toHaveLength(2)
    const { genesis, layers } = message.proposal
    world.receive(acceptor, candidate.id, {
      ...message,
      proposal: { genesis: { ...genesis, nextAddress: 99 }, layers },
    })
    expect(sent(acceptor, 'accepted')).toHaveLength(2)
    expect(refused(acceptor)).toContain('a second genesis in one term')
  })

  test('rejects a genesis proposal that includes a promise for another term, proposer or cluster size', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    const { genesis, layers } = message.proposal
    const first = defined(layers[0])
    const { layer } = signers({ world, candidate })
    const step = stepOf(world, acceptor)
    const error = (changes: Partial<BootstrapPromise>): string | null =>
      proposalError(step, { genesis, layers: [layer(genesis, first, first.term, changes)] })
    expect(error({})).toBeNull()
    for (const changes of [
      { term: term(first.term + 1) },
      { candidate: acceptor.id },
      { expect: 4 },
      { accepted: { term: first.term, genesis: computeGenesisId(step.crypto, genesis) } },
    ])
      expect(error(changes)).toBe('a promise in it is not valid')
    const { state } = acceptor
    const settings = { ...state.settings, founders: [acceptor.id] }
    expect(proposalError({ ...step, state: { ...state, settings } }, message.proposal)).toBe(
      'a promise in it is not valid',
    )
  })

  test('rejects a genesis proposal if the attached promises show that a different genesis was already accepted', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    const { genesis, layers } = message.proposal
    const first = defined(layers[0])
    const { layer } = signers({ world, candidate })
    const id = computeGenesisId(candidate.keys.crypto, genesis)
    const again = (accepted: BootstrapPromise['accepted']): string | null => {
      const next = layer(genesis, first, 9, { accepted })
      return proposalError(stepOf(world, acceptor), { genesis, layers: [first, next] })
    }
    expect(again({ term: first.term, genesis: id })).toBeNull()
    for (const accepted of [
      null,
      { term: term(first.term + 1), genesis: id },
      { term: first.term, genesis: OTHER_ID },
    ])
      expect(again(accepted)).toMatch(/highest accepted/)
    const alone = layer(genesis, first, 9, { accepted: { term: first.term, genesis: OTHER_ID } })
    expect(proposalError(stepOf(world, acceptor), { genesis, layers: [alone] })).toContain('proposes another')
  })

  test('rejects a proposed genesis that contradicts the attached promises or lacks a server’s encrypted secrets', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    const first = defined(message.proposal.layers[0])
    const { layer } = signers({ world, candidate })
    const error = (changes: Partial<Genesis>): string | null => {
      const genesis = { ...message.proposal.genesis, ...changes }
      return proposalError(stepOf(world, acceptor), {
        genesis,
        layers: [layer(genesis, first, first.term, {})],
      })
    }
    const { nextAddress, secrets } = message.proposal.genesis
    expect(error({})).toBeNull()
    for (const changes of [{ nextAddress: nextAddress + 1 }, { networkId: OTHER_ID }, { expect: 4 }])
      expect(error(changes)).toMatch(/genesis.*promises/)
    expect(error({ secrets: secrets.slice(1) })).toMatch(/secrets.*servers/)
  })

  test('rejects a genesis proposal whose message has the wrong term or does not come from the proposer', async () => {
    const { world, candidate, acceptor, message } = await interceptProposal()
    const later = { ...message, term: term(message.term + 1) }
    world.receive(acceptor, candidate.id, later)
    expect(refused(acceptor)).toEqual([expect.stringMatching(/candidate.*term/)])
    // Another candidate forwards the proposal to a machine that has made no promise for this term.
    const third = defined(world.actors.find((actor) => actor !== candidate && actor !== acceptor))
    const { durable } = acceptor.state
    const founding = { term: term(0), candidate: null, accepted: null }
    acceptor.state.durable = { ...durable, founding }
    world.receive(acceptor, third.id, message)
    expect(refused(acceptor)).toHaveLength(2)
    expect(acceptor.state.durable.founding).toBe(founding)
    acceptor.state.bootstrap.problems = ['datastore.port-taken']
    world.receive(acceptor, candidate.id, message)
    expect(sent(acceptor, 'founding.refused').at(-1)?.reason).toBe('blocked')
    expect(sent(acceptor, 'accepted')).toEqual([])
  })
})

describe('a Paxos promise during bootstrap', () => {
  test('is counted by the proposer only if the promise comes from its signer and names the right proposer and cluster size', async () => {
    const world = await createWorld({ count: 3, off: () => true })
    world.drop = (_from, _to, { kind }) => kind === 'promise'
    for (const actor of world.actors) world.switchOn(actor)
    world.until(() => world.actors.some((actor) => sent(actor, 'promise').length > 0))
    const node = defined(world.actors.find((actor) => sent(actor, 'promise').length > 0))
    const [promised] = atLeast(1, node === undefined ? [] : sent(node, 'promise'))
    const candidate = defined(world.actors.find(({ id }) => id === promised?.promise.candidate))
    const other = defined(world.actors.find((actor) => actor !== node && actor !== candidate))
    const { promise } = signers({ world, candidate })
    const counts = (from: Actor, message: MessageOf<'promise'>): boolean => {
      world.receive(candidate, from.id, message)
      return candidate.state.bootstrap.candidacy?.promises.has(node.id) === true
    }
    expect(counts(other, promised)).toBe(false)
    const accepted = { term: term(0), genesis: OTHER_ID }
    for (const changes of [{ expect: 4 }, { candidate: other.id }, { accepted }])
      expect(counts(node, { ...promised, promise: promise(promised.promise, changes) })).toBe(false)
    expect(logged(candidate, 'message.refused')).toHaveLength(4)
    expect(counts(node, promised)).toBe(true)
  })

  test('must include the matching proposal as proof if the sender claims to have already accepted a genesis', async () => {
    const { world, acceptor, message } = await interceptProposal()
    const { proposal } = message
    const step = stepOf(world, acceptor)
    const accepted = { term: message.term, genesis: computeGenesisId(step.crypto, proposal.genesis) }
    const isProven = (named = accepted, by: Proposal | null = proposal) => provesAccepted(step, named, by)
    expect(isProven()).toBe(true)
    expect(isProven(accepted, null)).toBe(false)
    expect(isProven({ ...accepted, term: term(message.term + 1) })).toBe(false)
    expect(isProven({ ...accepted, genesis: OTHER_ID })).toBe(false)
    const layers = proposal.layers.map((layer) => ({ ...layer, promises: layer.promises.slice(1) }))
    expect(isProven(accepted, { ...proposal, layers })).toBe(false)
  })
})
