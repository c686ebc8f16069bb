import { describe, expect, test } from 'vitest'
import { signRecord } from '../../../src/core/base/record.ts'
import {
  type Actor,
  createWorld,
  formed,
  genesisIn,
  logged,
  planIn,
  sent,
  statusIn,
  type TestWorld,
} from '../harness.ts'

/** Returns a formed cluster, and the genesis of a second cluster on the same network. */
async function twoClusters(
  pin: 'none' | 'own' | 'other' = 'none',
): Promise<{ world: TestWorld; other: ReturnType<typeof genesisIn> }> {
  const later = await createWorld({ count: 3, off: () => true })
  later.pass(1_000_000)
  for (const actor of later.actors) later.switchOn(actor)
  later.until(() => later.actors.every(({ state }) => state.genesisId !== null))
  const other = genesisIn(later.actor(0))
  const first = await formed({ count: 3 })
  const own = genesisIn(first.actor(0)).id
  const pinned = pin === 'own' ? own : pin === 'other' ? other.id : null
  const world = await formed({
    count: 4,
    expect: 3,
    off: (i) => i === 3,
    settings: (i) => (i === 3 ? { pin: pinned } : {}),
  })
  expect(genesisIn(world.actor(0)).id).toBe(own)
  return { world, other }
}

/** Delivers a gossip record in which node 1 advertises this genesis. */
function advertise(world: TestWorld, to: Actor, genesis: Actor['state']['genesisId']): void {
  const advertiser = world.actor(1)
  const known = to.state.gossip.records.get(advertiser.id)?.signed.record
  const template = known ?? advertiser.state.gossip.records.get(advertiser.id)?.signed.record
  if (template === undefined) throw new Error('no record')
  const signed = signRecord(advertiser.keys.crypto, { ...template, seq: template.seq + 500, genesis })
  world.receive(to, advertiser.id, { kind: 'records', records: [signed] })
}

describe('a node that has not joined a cluster', () => {
  test('adopts a genesis that a quorum of machines has validly signed', async () => {
    const { world } = await twoClusters()
    world.switchOn(world.actor(3))
    world.pass(3_000)
    expect(world.actor(3).state.genesisId).toBe(world.actor(0).state.genesisId)
  })

  test('requests the genesis from only one peer', async () => {
    const { world } = await twoClusters()
    world.switchOn(world.actor(3))
    world.pass(3_000)
    expect(sent(world.actor(3), 'genesis.pull')).toHaveLength(1)
  })

  test('rejects a genesis without a quorum of signatures', async () => {
    const { world } = await twoClusters()
    const [sender, newcomer] = [world.actor(0), world.actor(3)]
    world.drop = () => true
    world.switchOn(newcomer)
    const { genesis, certificate } = genesisIn(sender)
    const half = { ...certificate, acceptances: certificate.acceptances.slice(0, 2) }
    world.receive(newcomer, sender.id, { kind: 'genesis.share', certified: { genesis, certificate: half } })
    expect(newcomer.state.genesisId).toBeNull()
    expect(logged(newcomer, 'message.refused').at(-1)?.fields.what).toBe('genesis')
    world.receive(newcomer, sender.id, { kind: 'genesis.share', certified: { genesis, certificate } })
    expect(newcomer.state.genesisId).not.toBeNull()
  })

  test('rejects a genesis that expects a different cluster size, and logs both sizes', async () => {
    const world = await formed({
      count: 4,
      expect: 3,
      off: (i) => i === 3,
      settings: (i) => (i === 3 ? { expect: 4 } : {}),
    })
    world.switchOn(world.actor(3))
    world.pass(30_000)
    expect(world.actor(3).state.genesisId).toBeNull()
    expect(logged(world.actor(3), 'genesis.not-joined')).toHaveLength(1)
    expect(logged(world.actor(3), 'genesis.not-joined')[0]?.fields.why).toBe(
      'it expects 3 machines, this node 4',
    )
  })

  test('still reports connected members whose gossip records are stale, and forms no second cluster', async () => {
    const world = await formed({
      count: 5,
      expect: 3,
      off: (i) => i >= 3,
      settings: (i) => (i >= 3 ? { expect: 2 } : {}),
    })
    const newcomers = world.actors.slice(3)
    for (const actor of newcomers) world.switchOn(actor)
    world.pass(5_000)
    world.drop = (from, _to, message) => !newcomers.includes(from) && message.kind === 'records'
    world.pass(90_000)
    expect(newcomers.map(({ state }) => state.genesisId)).toEqual([null, null])
    const { nodes, problems } = statusIn(world, world.actor(3))
    expect(problems.map(({ code }) => code)).toContain('founding.expect-differs')
    expect(nodes).toHaveLength(5)
  })

  test('joins neither of two visible clusters, and reports genesis.conflict', async () => {
    const { world, other } = await twoClusters()
    const newcomer = world.actor(3)
    world.drop = (_from, to, message) => to === newcomer && message.kind !== 'records'
    world.switchOn(newcomer)
    advertise(world, newcomer, other.id)
    world.drop = () => false
    world.pass(5_000)
    expect(newcomer.state.genesisId).toBeNull()
    expect(statusIn(world, newcomer).cluster.state).toBe('conflict')
    const problem = statusIn(world, newcomer).problems.find(({ code }) => code === 'genesis.conflict')
    expect(problem?.message).toContain(other.id.slice(0, 12))
    expect(problem?.message).toContain(genesisIn(world.actor(0)).id.slice(0, 12))
  })

  test.each([
    ['has a leader', 'keep the cluster that has your apps'],
    ['never had a leader', 'this machine has never seen a leader in its cluster'],
  ])('says which of two clusters to keep if its own cluster %s', async (own, hint) => {
    const { other } = await twoClusters()
    const world = await createWorld({ count: 3, off: () => true })
    world.drop = (_from, _to, { kind }) => own === 'never had a leader' && kind === 'poll'
    for (const actor of world.actors) world.switchOn(actor)
    world.pass(10_000)
    advertise(world, world.actor(0), other.id)
    const certified = { genesis: other.genesis, certificate: other.certificate }
    world.receive(world.actor(0), world.actor(1).id, { kind: 'genesis.share', certified })
    const problem = statusIn(world, world.actor(0)).problems.find(({ code }) => code === 'genesis.conflict')
    expect(problem?.hint).toContain(hint)
    expect(problem?.hint).not.toContain('running')
  })

  test('picks the cluster that its pinned token names if two clusters are visible', async () => {
    const { world, other } = await twoClusters('own')
    const newcomer = world.actor(3)
    world.drop = (_from, to, message) => to === newcomer && message.kind !== 'records'
    world.switchOn(newcomer)
    advertise(world, newcomer, other.id)
    world.drop = () => false
    world.pass(5_000)
    expect(newcomer.state.genesisId).toBe(genesisIn(world.actor(0)).id)
  })

  test('waits if its token is pinned to another cluster, and shows that cluster’s ID', async () => {
    const { world, other } = await twoClusters('other')
    const newcomer = world.actor(3)
    world.switchOn(newcomer)
    world.pass(30_000)
    const { genesis, certificate } = genesisIn(world.actor(0))
    world.receive(newcomer, world.actor(0).id, { kind: 'genesis.share', certified: { genesis, certificate } })
    expect(newcomer.state.genesisId).toBeNull()
    expect(statusIn(world, newcomer).waitingFor[0]).toContain(other.id.slice(0, 12))
  })
})

describe('a cluster member', () => {
  test('stays in its own cluster and reports a conflict after discovering a second cluster', async () => {
    const { world, other } = await twoClusters()
    const member = world.actor(0)
    const before = genesisIn(member).id
    const share = { genesis: other.genesis, certificate: other.certificate }
    // The member does not verify a genesis that no node has advertised.
    world.receive(member, world.actor(1).id, { kind: 'genesis.share', certified: share })
    expect(member.state.joining.proven.size).toBe(0)
    advertise(world, member, other.id)
    world.pass(1_500)
    // An advertisement alone proves nothing.
    expect(statusIn(world, member).cluster.state).toBe('formed')
    world.receive(member, world.actor(1).id, { kind: 'genesis.share', certified: share })
    expect(genesisIn(member).id).toBe(before)
    expect(planIn(member).plan.era).toBe(before)
    expect(statusIn(world, member).cluster.state).toBe('conflict')
    expect(world.actor(2).state.replication.leader).not.toBeNull()
  })
})
