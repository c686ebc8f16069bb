import { describe, expect, test } from 'vitest'
import { type Digest, digest, type NodeId, nodeId } from '../../../src/core/base/ids.ts'
import {
  GENERATION_CONFLICT_TTL_MS,
  GENERATION_LAG_GRACE_MS,
  GENERATION_RETRY_INTERVAL_MS,
} from '../../../src/core/base/timing.ts'
import { generationStatement } from '../../../src/core/generations/generation.ts'
import { type Actor, createWorld, logged, planIn, sent, statusIn, type TestWorld } from '../harness.ts'
import {
  answerTo,
  confirmedBy,
  generationIn,
  generationRoot,
  lostQuorum,
  problemsIn,
  proposed,
  recover,
  startOf,
  survey,
} from './lost-quorum.ts'

const OTHER_ID = digest('e'.repeat(64))

/** Makes a node advertise a cluster generation. Null means the first generation. */
function advertise(world: TestWorld, to: Actor, from: NodeId, era: Digest | null): void {
  const { genesisId: genesis } = to.state
  world.receive(to, from, { kind: 'digest', records: '0'.repeat(16), genesis, plan: null, era, pull: false })
}

const wait = (world: TestWorld, ms: number): void => world.pass(ms + 1_000)

describe('when a peer advertises a different cluster generation, a node', () => {
  test('reports the problem era.conflict until shortly after that peer disconnects', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    const reportsConflict = (): boolean => problemsIn(world, left).includes('era.conflict')
    world.dispatch(left, { kind: 'connected', peer: other.id })
    advertise(world, left, other.id, OTHER_ID)
    expect(reportsConflict()).toBe(true)
    wait(world, GENERATION_CONFLICT_TTL_MS)
    expect(reportsConflict()).toBe(true)
    advertise(world, left, other.id, planIn(left).plan.era)
    expect(reportsConflict()).toBe(false)
    advertise(world, left, other.id, OTHER_ID)
    world.dispatch(left, { kind: 'disconnected', peer: other.id })
    expect(reportsConflict()).toBe(true)
    wait(world, GENERATION_CONFLICT_TTL_MS)
    expect(reportsConflict()).toBe(false)
  })

  test('keeps requesting that generation’s signatures from the peer until they arrive', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    const start = startOf(left, { survivors: [left.id, other.id].sort() })
    const { id } = generationRoot(left, start)
    const pullCount = (): number => sent(left, 'era.pull').length
    for (const times of [1, 2]) {
      advertise(world, left, other.id, id)
      advertise(world, left, other.id, id)
      expect(pullCount()).toBe(times)
      wait(world, GENERATION_RETRY_INTERVAL_MS)
    }
    world.receive(left, other.id, { kind: 'era.share', era: confirmedBy(id, start, other) })
    advertise(world, left, other.id, id)
    expect(pullCount()).toBe(2)
  })

  test('waits for a grace period before reporting era.conflict if the peer is just one generation behind', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    expect(recover(world, left, proposed(survey(world, left)).id)).toBe(true)
    world.dispatch(left, { kind: 'connected', peer: other.id })
    advertise(world, left, other.id, null)
    expect(problemsIn(world, left)).not.toContain('era.conflict')
    wait(world, GENERATION_LAG_GRACE_MS)
    expect(problemsIn(world, left)).toContain('era.conflict')
  })
})

describe('the signed record that authorises a new cluster generation', () => {
  test('is sent to a requesting node only if that node is in the preceding generation', async () => {
    const { world, left } = await lostQuorum()
    const before = left.state.genesisId
    expect(recover(world, left, proposed(survey(world, left)).id)).toBe(true)
    const [era] = left.state.durable.eras
    if (era === undefined || before === null) throw new Error('no generation began')
    const newcomer = nodeId('newcomer')
    const sharesSentFor = (known: Digest): number => {
      const shares = sent(left, 'era.share').length
      world.receive(left, newcomer, { kind: 'era.pull', era: known })
      return sent(left, 'era.share').length - shares
    }
    expect(sharesSentFor(before)).toBe(1)
    expect(sharesSentFor(OTHER_ID)).toBe(0)
    world.receive(left, newcomer, { kind: 'era.share', era })
    expect(logged(left, 'message.refused')).toEqual([])
  })
})

describe('a quorum recovery proposal from another server', () => {
  test('is ignored if the receiver is not on the proposal’s list of surviving servers', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other, third] = gone
    const start = startOf(left, { survivors: [other.id, third.id].sort() })
    const { id } = generationRoot(left, start)
    world.receive(left, other.id, { kind: 'era.share', era: confirmedBy(id, start, other) })
    expect(problemsIn(world, left)).not.toContain('era.proposed')
    expect(proposed(survey(world, left)).kind).toBe('new')
  })

  test('is forgotten once eight newer proposals have arrived', async () => {
    const { world, left, gone } = await lostQuorum()
    const [other] = gone
    const ids = Array.from({ length: 9 }, (_, at) => {
      const start = startOf(left, { survivors: [left.id, other.id].sort(), at })
      const { id } = generationRoot(left, start)
      world.receive(left, other.id, { kind: 'era.share', era: confirmedBy(id, start, other) })
      return id
    })
    const [first = OTHER_ID, second = OTHER_ID] = ids
    expect(answerTo(world, left, first).message).toContain('not know the recovery proposal')
    expect(answerTo(world, left, second)).toMatchObject({ ok: true })
    expect(generationIn(left)).toBe(second)
  })
})

/** The first of three surviving servers has confirmed the recovery. The other two have not yet. */
async function confirmedByOne() {
  const { world, left, gone } = await lostQuorum()
  // Servers with stale disks cannot vote, but may continue in a new generation.
  const replies = gone.map((actor) => [actor, { blocked: 'state.restored' }] as const)
  const { id } = proposed(survey(world, left, null, replies))
  expect(recover(world, left, id)).toBe(true)
  const { consent } = left.state.durable
  if (consent === null) throw new Error('it has not left')
  const confirm = (by: Actor): void =>
    world.receive(left, by.id, { kind: 'era.share', era: confirmedBy(id, consent.start, by) })
  return { world, left, gone, id, confirm }
}

describe('a server that has confirmed a quorum recovery', () => {
  test('enters the new cluster generation only when all other surviving servers have also confirmed', async () => {
    const { world, left, gone, id, confirm } = await confirmedByOne()
    const [other, third] = gone
    const waits = (): string | undefined =>
      statusIn(world, left).problems.find(({ code }) => code === 'era.leaving')?.message
    confirm(other)
    expect(waits()).toMatch(/waits for host-2 to confirm it too$/)
    expect(problemsIn(world, left)).not.toContain('era.proposed')
    const { disk } = left
    confirm(other)
    expect(left.disk).toBe(disk)
    confirm(third)
    expect(generationIn(left)).toBe(id)
    expect(left.state.blocked).toBeNull()
  })

  test('periodically resends its confirmation to connected peers', async () => {
    const { world, left, gone } = await confirmedByOne()
    const [other] = gone
    world.dispatch(left, { kind: 'connected', peer: other.id })
    wait(world, GENERATION_RETRY_INTERVAL_MS)
    const shares = (): NodeId[] =>
      left.outbox.flatMap(({ to, message }) => (message.kind === 'era.share' ? [to] : []))
    const before = shares()
    expect(new Set(before)).toEqual(new Set([other.id]))
    world.dispatch(left, { kind: 'timer' })
    expect(shares()).toEqual(before)
  })

  test('stays blocked with state.other-machine after the recovery if the server’s disk was moved to different hardware', async () => {
    const { world, left, gone, id, confirm } = await confirmedByOne()
    const [other, third] = gone
    world.switchOff(left)
    if (left.disk !== null) left.disk = { ...left.disk, fingerprint: digest('f'.repeat(64)) }
    world.switchOn(left)
    confirm(other)
    expect(left.state.blocked?.code).toBe('state.other-machine')
    confirm(third)
    expect(generationIn(left)).toBe(id)
    expect(left.state.blocked?.code).toBe('state.other-machine')
  })
})

describe('a node that enters a new cluster generation', () => {
  test('discards a Kubernetes join secret that comes from a token rotation unknown to the recovered plan', async () => {
    for (const generation of [0, 1]) {
      const { world, left } = await lostQuorum()
      const { era } = planIn(left).plan
      const agentSecret = { era, generation, sealed: new Uint8Array(48) }
      left.state.durable = { ...left.state.durable, agentSecret }
      expect(recover(world, left, proposed(survey(world, left)).id)).toBe(true)
      expect(left.state.durable.agentSecret).toEqual(generation === 0 ? agentSecret : null)
    }
  })
})

describe('a cluster generation signed by an operator', () => {
  test('is not adopted by a machine while that machine is blocked, but is adopted afterwards', async () => {
    const { id: operator } = (await createWorld({ count: 2, off: () => true })).actor(1)
    const { world, left, gone } = await lostQuorum({ cluster: { operators: [operator] } })
    const [other] = gone
    const start = startOf(left)
    const { id } = generationRoot(left, start)
    const signature = other.keys.crypto.sign(generationStatement(id))
    const era = { start, operator: { operator, signature }, confirmations: [] }
    const hear = (): void => world.receive(left, other.id, { kind: 'era.share', era })
    world.dispatch(left, { kind: 'clone', address: '192.168.0.9' })
    hear()
    expect(left.state.durable.eras).toEqual([])
    left.state.blocked = null
    hear()
    expect(generationIn(left)).toBe(id)
  })
})
