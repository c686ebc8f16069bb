import { describe, expect, test } from 'vitest'
import { NO_DATASTORE } from '../../../sim/engine/defaults.ts'
import { term } from '../../../src/core/base/ids.ts'
import { TERM_JUMP_MAX } from '../../../src/core/base/timing.ts'
import { highestAccepted } from '../../../src/core/bootstrap/proposal.ts'
import { bootstrapRefusal } from '../../../src/core/bootstrap/refusal.ts'
import { bootstrapQuorum } from '../../../src/core/plan/genesis.ts'
import type { Message, MessageOf } from '../../../src/core/protocol.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, createWorld, genesisIn, logged, sent, statusIn, type TestWorld } from '../harness.ts'

const genesisIds = ({ actors }: TestWorld): Set<string> =>
  new Set(actors.flatMap(({ state }) => (state.genesisId === null ? [] : [state.genesisId])))

/** Asserts that `count` machines, by default all of them, have a genesis, and that they agree on it. */
function expectSameGenesis(world: TestWorld, count = world.actors.length): void {
  expect(world.actors.filter(({ state }) => state.genesisId !== null).length).toBe(count)
  expect(genesisIds(world).size).toBe(1)
}

/** Starts too few machines for any of them to begin bootstrap, so that the test can send the Paxos messages. */
const belowQuorum = (count = 3): Promise<TestWorld> => createWorld({ count, expect: 9 })

const prepare = (inTerm: number): Message => ({ kind: 'prepare', term: term(inTerm), expect: 9 })
const lastOf = <K extends Message['kind']>(actor: Actor, kind: K): MessageOf<K> => {
  const last = sent(actor, kind).at(-1)
  if (last === undefined) throw new Error(`${actor.name} never said ${kind}`)
  return last
}

describe('the number of machines that must agree to form a new cluster', () => {
  test.each([
    [1, 1],
    [2, 2],
    [3, 3],
    [4, 3],
    [5, 4],
    [6, 4],
    [7, 5],
    [10, 6],
  ])('for an expected cluster size of %i is %i', (expected, quorum) => {
    expect(bootstrapQuorum(expected)).toBe(quorum)
  })

  test('is too high for two separate groups to each form a cluster, even with one more machine than expected', () => {
    for (let machines = 2; machines <= 512; machines++) {
      expect(2 * bootstrapQuorum(machines)).toBeGreaterThan(machines + 1)
      expect(bootstrapQuorum(machines)).toBeLessThanOrEqual(machines)
    }
  })
})

describe('bootstrap', () => {
  test.each([1, 2, 3, 4, 5, 6, 9])(
    'gives every machine of a %i-machine cluster the same genesis',
    async (count) => {
      const world = await createWorld({ count })
      world.until(() => world.actors.every(({ state }) => state.genesisId !== null))
      expectSameGenesis(world)
      expect(genesisIn(world.actor(0)).genesis.members).toHaveLength(count)
    },
  )

  test('does not start if only three of five expected machines are present', async () => {
    const world = await createWorld({ count: 3, expect: 5 })
    world.pass(3_600_000)
    expect(genesisIds(world).size).toBe(0)
    expect(world.actors.flatMap((actor) => sent(actor, 'prepare'))).toEqual([])
    expect(statusIn(world, world.actor(0)).waitingFor[0]).toContain('2 more machines: 3 of 5 are here')
  })

  test('forms the cluster only after a waiting period if four of five expected machines are present', async () => {
    const world = await createWorld({ count: 4, expect: 5 })
    world.pass(2_900)
    expect(genesisIds(world).size).toBe(0)
    world.pass(3_000)
    expectSameGenesis(world)
    expect(genesisIn(world.actor(0)).genesis.members).toHaveLength(4)
  })

  test('restarts its waiting period for late machines when another machine appears', async () => {
    const world = await createWorld({ count: 6, expect: 6, off: (i) => i >= 4 })
    world.pass(2_500)
    world.switchOn(world.actor(4))
    world.pass(2_500)
    expect(genesisIds(world).size).toBe(0)
    world.pass(3_000)
    expectSameGenesis(world, 5)
  })

  test('forms the cluster only after a waiting period for peer discovery if a single machine is expected', async () => {
    const world = await createWorld({ count: 1 })
    world.pass(2_900)
    expect(genesisIds(world).size).toBe(0)
    world.pass(200)
    expectSameGenesis(world)
  })

  test('records a machine’s new name in the genesis if the machine was renamed while waiting for peers', async () => {
    const world = await createWorld({ count: 2, off: (i) => i === 1 })
    const own = { addresses: [], endpoints: [], lanAddress: null }
    world.dispatch(world.actor(0), { kind: 'addresses', ...own, name: 'rack-7' })
    world.switchOn(world.actor(1))
    world.until(() => world.actors.every(({ state }) => state.genesisId !== null))
    expect(genesisIn(world.actor(1)).genesis.members.map(({ name }) => name)).toContain('rack-7')
  })

  test('is proposed by only one machine if five machines start at the same time', async () => {
    const world = await createWorld({ count: 5 })
    world.pass(5_000)
    expect(world.actors.filter((actor) => logged(actor, 'founding.candidate').length > 0)).toHaveLength(1)
  })

  test('forms a cluster with one server if two of the three machines are configured never to be servers', async () => {
    for (let serverIndex = 0; serverIndex < 3; serverIndex++) {
      const world = await createWorld({
        count: 3,
        claim: (i) => (i === serverIndex ? {} : { serverPreference: 'never' }),
      })
      world.until(() => world.actors.every(({ state }) => state.genesisId !== null))
      expect(genesisIn(world.actor(0)).genesis.voters).toEqual([world.actor(serverIndex).id])
    }
  })

  test('does not start if every machine is configured never to be a server, and the status says that a server is needed', async () => {
    const world = await createWorld({ count: 3, claim: () => ({ serverPreference: 'never' }) })
    world.pass(600_000)
    expect(world.actors.flatMap((actor) => sent(actor, 'prepare'))).toEqual([])
    expect(statusIn(world, world.actor(0)).waitingFor[0]).toContain('a machine that may be a server')
  })

  test('does not count a discovered machine towards the quorum while that machine is unreachable', async () => {
    const world = await createWorld({ count: 3, expect: 4, settings: () => ({ settleMs: 60_000 }) })
    world.pass(1_000)
    world.isolate(world.actor(2))
    world.pass(100_000)
    expect(world.actors.flatMap((actor) => sent(actor, 'prepare'))).toEqual([])
    world.rejoin(world.actor(2))
    world.pass(20_000)
    expectSameGenesis(world)
  })

  test('does not count a machine that expects a different cluster size, and reports both sizes', async () => {
    const world = await createWorld({ count: 3, expect: 3, settings: (i) => (i === 2 ? { expect: 4 } : {}) })
    world.pass(60_000)
    expect(genesisIds(world).size).toBe(0)
    const codes = statusIn(world, world.actor(0)).problems.filter((p) => p.code === 'founding.expect-differs')
    expect(codes[0]?.message).toMatch(/this node expects 3 machines, but host-2 expects 4$/)
  })

  test('leaves a machine out of the genesis if the `founders` setting lists only other machines', async () => {
    const world = await createWorld({ count: 4, expect: 3, off: () => true })
    const founders = world.actors.slice(0, 3).map(({ id }) => id)
    const listed = await createWorld({ count: 4, expect: 3, settings: () => ({ founders }) })
    listed.pass(1_000)
    const { genesis } = genesisIn(listed.actor(0))
    expect(genesis.members.map(({ id }) => id).sort()).toEqual([...founders].sort())
  })

  test('cannot be proposed by a machine that is missing from the `founders` list', async () => {
    const ids = (await createWorld({ count: 2 })).actors.map(({ id }) => id)
    const world = await createWorld({ count: 3, expect: 9, settings: () => ({ founders: ids }) })
    const [a, b, c] = [world.actor(0), world.actor(1), world.actor(2)]
    world.receive(a, c.id, prepare(1))
    expect(lastOf(a, 'founding.refused').reason).toBe('not-founder')
    world.receive(a, b.id, prepare(1))
    expect(lastOf(a, 'promise').promise.candidate).toBe(b.id)
  })

  test('forms no cluster if one of three expected machines has a pinned token', async () => {
    const pin = (await createWorld({ count: 1 })).actor(0).settings.networkId
    const world = await createWorld({ count: 3, settings: (i) => (i === 2 ? { pin } : {}) })
    world.pass(60_000)
    expect(genesisIds(world).size).toBe(0)
    expect(bootstrapRefusal(world.actor(2).state, world.now)).toBe('pinned')
  })

  test('forms no cluster if one of the discovered machines already has datastore data on its disk', async () => {
    const data = { ...NO_DATASTORE, dataPresent: true, dataEpoch: 1 }
    const world = await createWorld({
      count: 4,
      expect: 3,
      distribution: (i) => (i === 3 ? data : NO_DATASTORE),
    })
    world.pass(120_000)
    expect(genesisIds(world).size).toBe(0)
    expect(bootstrapRefusal(world.actor(0).state, world.now)).toBe('datastore')
  })
})

describe('a node that receives a Paxos prepare request for bootstrap', () => {
  test('saves its promise to disk, and refuses a second candidate in the same term even after a restart', async () => {
    const world = await belowQuorum()
    const [a, b, c] = [world.actor(0), world.actor(1), world.actor(2)]
    world.receive(a, b.id, prepare(1))
    expect(lastOf(a, 'promise').promise.candidate).toBe(b.id)
    expect(a.disk?.founding).toMatchObject({ term: 1, candidate: b.id })
    world.receive(a, c.id, prepare(1))
    expect(sent(a, 'promise')).toHaveLength(1)
    world.switchOff(a)
    world.switchOn(a)
    world.receive(a, c.id, prepare(1))
    expect(sent(a, 'promise')).toHaveLength(1)
    expect(lastOf(a, 'founding.refused')).toMatchObject({ reason: 'term', promised: 1 })
  })

  test('resends its Paxos promise if the same candidate repeats the request', async () => {
    const world = await belowQuorum()
    const [a, b] = [world.actor(0), world.actor(1)]
    world.receive(a, b.id, prepare(1))
    world.receive(a, b.id, prepare(1))
    expect(sent(a, 'promise')).toHaveLength(2)
  })

  test('sends no promise if the node has already promised a higher term', async () => {
    const world = await belowQuorum()
    const [a, b, c] = [world.actor(0), world.actor(1), world.actor(2)]
    world.receive(a, b.id, prepare(5))
    world.receive(a, c.id, prepare(4))
    expect(sent(a, 'promise')).toHaveLength(1)
    expect(a.state.durable.founding.term).toBe(5)
  })

  test('refuses the request if the candidate expects a different cluster size', async () => {
    const world = await belowQuorum()
    const [a, b] = [world.actor(0), world.actor(1)]
    world.receive(a, b.id, { kind: 'prepare', term: term(1), expect: 3 })
    expect(sent(a, 'promise')).toEqual([])
    expect(lastOf(a, 'founding.refused')).toMatchObject({ reason: 'expect', expect: 9 })
  })

  test('refuses the request if the candidate’s term exceeds the node’s term by more than the maximum allowed jump', async () => {
    const world = await belowQuorum()
    const [a, b] = [world.actor(0), world.actor(1)]
    world.receive(a, b.id, prepare(TERM_JUMP_MAX + 1))
    expect(sent(a, 'promise')).toEqual([])
    expect(lastOf(a, 'founding.refused').reason).toBe('term-jump')
    world.receive(a, b.id, prepare(TERM_JUMP_MAX))
    expect(sent(a, 'promise')).toHaveLength(1)
  })

  test('catches up with a candidate that is 3,500 terms ahead, so that the cluster still forms', async () => {
    const world = await createWorld({ count: 3, off: () => true })
    const [a, b, c] = [world.actor(0), world.actor(1), world.actor(2)]
    for (const ahead of [a, b]) {
      const { durable } = ahead.state
      ahead.disk = { ...durable, founding: { term: term(3_500), candidate: null, accepted: null } }
    }
    for (const actor of [a, b, c]) world.switchOn(actor)
    world.pass(60_000)
    expectSameGenesis(world)
    expect(c.state.durable.founding.term).toBeGreaterThan(3_500)
  })

  test('refuses the request if the node is already a cluster member', async () => {
    const world = await createWorld({ count: 4, expect: 3, off: (i) => i === 3 })
    world.pass(2_000)
    const late = world.actor(3)
    world.switchOn(late)
    world.receive(world.actor(0), late.id, { kind: 'prepare', term: term(7), expect: 3 })
    expect(lastOf(world.actor(0), 'founding.refused').reason).toBe('formed')
    expectSameGenesis(world)
    expect(late.state.genesisId).toBe(world.actor(0).state.genesisId)
  })
})

describe('in the Paxos round of bootstrap,', () => {
  /** The proposal reaches `reach` other nodes before its candidate crashes. */
  async function halfAccepted(reach: number): Promise<{ world: TestWorld; candidate: Actor; first: string }> {
    const world = await createWorld({ count: 5, off: () => true })
    let reached = 0
    world.drop = (_from, _to, message) => {
      if (message.kind === 'accepted') return true
      if (message.kind !== 'propose') return false
      reached += 1
      return reached > reach
    }
    for (const actor of world.actors) world.switchOn(actor)
    world.until(() => world.actors.some((actor) => sent(actor, 'propose').length > 0))
    const candidate = defined(world.actors.find((actor) => sent(actor, 'propose').length > 0))
    const first = defined(candidate?.disk?.founding.accepted)
    world.switchOff(candidate)
    world.drop = () => false
    return { world, candidate, first: JSON.stringify(first.genesis.members.map(({ id }) => id)) }
  }

  test('a new proposer reuses an earlier genesis proposal if a node reports having accepted that proposal', async () => {
    const { world, candidate, first } = await halfAccepted(1)
    world.until(() => genesisIds(world).size > 0)
    const others = world.actors.filter((actor) => actor !== candidate)
    expect(others.some((actor) => logged(actor, 'founding.adopt').length > 0)).toBe(true)
    const founder = others.find(({ state }) => state.genesisId !== null) ?? candidate
    expect(JSON.stringify(genesisIn(founder).genesis.members.map(({ id }) => id))).toBe(first)
    expect(genesisIn(founder).certificate.term).toBeGreaterThan(1)
    world.switchOn(candidate)
    world.until(() => world.actors.every(({ state }) => state.genesisId !== null))
    expectSameGenesis(world)
  })

  test('the nodes agree on a new genesis if the first proposer crashes before any other node accepts its proposal', async () => {
    const { world, candidate } = await halfAccepted(0)
    world.until(() => genesisIds(world).size > 0)
    expect(world.actors.flatMap((actor) => logged(actor, 'founding.adopt'))).toEqual([])
    world.switchOn(candidate)
    world.until(() => world.actors.every(({ state }) => state.genesisId !== null))
    expectSameGenesis(world)
  })

  test('a genesis proposal that a second proposer takes over records the terms of both proposers', async () => {
    const { world } = await halfAccepted(1)
    world.until(() => genesisIds(world).size > 0)
    const adopter = defined(world.actors.find((actor) => logged(actor, 'founding.adopt').length > 0))
    const terms = lastOf(adopter, 'propose').proposal.layers.map((layer) => layer.term)
    expect(terms).toHaveLength(2)
    expect(terms[0]).toBeLessThan(terms[1] ?? 0)
  })

  test('the proposer picks the genesis with the highest term if the nodes have already accepted different ones', async () => {
    const world = await belowQuorum()
    const [a, b] = [world.actor(0), world.actor(1)]
    world.receive(a, b.id, prepare(9))
    const { promise } = lastOf(a, 'promise')
    const named = (inTerm: number) => ({
      ...promise,
      accepted: { term: term(inTerm), genesis: a.keys.crypto.hash(Uint8Array.of(inTerm)) },
    })
    expect(highestAccepted([named(3), promise, named(7), named(5)])?.term).toBe(7)
    expect(highestAccepted([promise])).toBeNull()
  })
})

describe('during bootstrap, a signed vote for a proposed genesis', () => {
  test('is not counted if the sender forwards another node’s vote or copies another node’s signature', async () => {
    const world = await createWorld({ count: 3, off: () => true })
    world.drop = (_from, _to, message) => message.kind === 'accepted'
    for (const actor of world.actors) world.switchOn(actor)
    world.until(() => world.actors.some((actor) => sent(actor, 'propose').length > 0))
    const candidate = defined(world.actors.find((actor) => sent(actor, 'propose').length > 0))
    const others = world.actors.filter((actor) => actor !== candidate)
    world.until(() => others.every((actor) => sent(actor, 'accepted').length > 0))
    const [one, two] = atLeast(
      2,
      others.map((actor) => lastOf(actor, 'accepted')),
    )
    const [first, second] = atLeast(2, others)
    // A late acceptance is not an error.
    world.receive(candidate, first.id, { ...one, term: term(one.term - 1) })
    expect(logged(candidate, 'message.refused')).toEqual([])
    world.receive(candidate, first.id, one)
    world.receive(candidate, second.id, {
      ...two,
      acceptance: { node: second.id, signature: one.acceptance.signature },
    })
    world.receive(candidate, first.id, {
      ...two,
      acceptance: { node: second.id, signature: two.acceptance.signature },
    })
    expect(candidate.state.genesisId).toBeNull()
    world.receive(candidate, second.id, two)
    expect(candidate.state.genesisId).not.toBeNull()
  })
})
