import { describe, expect, test } from 'vitest'
import { signRecord } from '../../../src/core/base/record.ts'
import { CHANGES_PER_ENTRY_MAX, LARGE_CLUSTER_MIN_MEMBERS } from '../../../src/core/base/timing.ts'
import { atLeast, defined } from '../../defined.ts'
import {
  type Actor,
  followersOf,
  formed,
  leaderOf,
  logged,
  patchPlan,
  planIn,
  sent,
  statusIn,
  type TestWorld,
} from '../harness.ts'

/** Returns a cluster of three, and extra machines that are still off. */
const existingCluster = (cluster = {}, extra = 1): Promise<TestWorld> =>
  formed({ count: 3 + extra, expect: 3, off: (i) => i >= 3, cluster })

const memberOf = (of: Actor, actor: Actor) => planIn(of).plan.members.find(({ id }) => id === actor.id)

describe('a node that asks to join an existing cluster', () => {
  test('becomes an agent, even if it prefers to be a server', async () => {
    const world = await formed({
      count: 4,
      expect: 3,
      off: (i) => i === 3,
      claim: (i) => (i === 3 ? { serverPreference: 'prefer', cpus: 64, memoryMiB: 1_048_576 } : {}),
    })
    const newcomer = world.actor(3)
    world.switchOn(newcomer)
    world.pass(5_000)
    expect(memberOf(world.actor(0), newcomer)).toMatchObject({ role: 'agent', address: '10.86.0.4' })
    expect(planIn(newcomer).plan.voters).not.toContain(newcomer.id)
    expect(statusIn(world, newcomer).self).toMatchObject({ role: 'agent', stage: 'ready' })
  })

  test('is redirected to the leader if it sends its join request to a server that is not the leader', async () => {
    const world = await existingCluster()
    const newcomer = world.actor(3)
    const leader = leaderOf(world)
    // The new node reaches only followers, until one of them names the leader.
    world.drop = (from, to, message) =>
      (from === leader && to === newcomer && message.kind === 'records') ||
      (message.kind === 'join' && to === leader && sent(newcomer, 'join').length < 2)
    world.switchOn(newcomer)
    world.pass(8_000)
    expect(memberOf(leader, newcomer)?.role).toBe('agent')
    const answers = followersOf(world).flatMap((actor) => sent(actor, 'join.answer'))
    expect(answers.map(({ state, leader: named }) => [state, named])).toContainEqual(['elsewhere', leader.id])
  })

  test('gets a unique address when five nodes join at once', async () => {
    const world = await existingCluster({}, 5)
    for (const newcomer of world.actors.slice(3)) world.switchOn(newcomer)
    world.pass(8_000)
    const addresses = planIn(world.actor(0)).plan.members.map(({ address }) => address)
    expect(addresses).toHaveLength(8)
    expect(new Set(addresses).size).toBe(8)
  })

  test('keeps its membership and address after a reboot', async () => {
    const world = await existingCluster()
    const newcomer = world.actor(3)
    world.switchOn(newcomer)
    world.pass(5_000)
    const before = memberOf(world.actor(0), newcomer)
    world.switchOff(newcomer)
    world.pass(60_000)
    world.switchOn(newcomer)
    world.pass(5_000)
    expect(memberOf(world.actor(0), newcomer)).toEqual(before)
    expect(planIn(world.actor(0)).plan.members).toHaveLength(4)
  })

  test('is refused once max_nodes is reached', async () => {
    const world = await existingCluster({ maxNodes: 3 })
    const newcomer = world.actor(3)
    world.switchOn(newcomer)
    world.pass(10_000)
    expect(planIn(world.actor(0)).plan.members).toHaveLength(3)
    expect(sent(leaderOf(world), 'join.answer').at(-1)?.state).toBe('full')
  })

  test('is rejected if it identifies itself with another node’s signed record or a forged record', async () => {
    const world = await existingCluster({}, 2)
    const [newcomer, other] = [world.actor(3), world.actor(4)]
    const leader = leaderOf(world)
    const own = defined(newcomer.state.gossip.records.get(newcomer.id)?.signed)
    const { era } = planIn(leader).plan
    world.receive(leader, other.id, { kind: 'join', era, record: own })
    // A request for another cluster is rejected too.
    world.receive(leader, newcomer.id, { kind: 'join', era: planIn(leader).base, record: own })
    const forged = signRecord(other.keys.crypto, own.record)
    world.receive(leader, newcomer.id, { kind: 'join', era, record: forged })
    world.pass(2_000)
    expect(planIn(leader).plan.members).toHaveLength(3)
    expect(logged(leader, 'message.refused').map(({ fields }) => fields.what)).toEqual(['join', 'join'])
    world.receive(leader, newcomer.id, { kind: 'join', era, record: own })
    world.pass(2_000)
    expect(planIn(leader).plan.members).toHaveLength(4)
  })

  test('searches for the servers at their known addresses and in the distributed hash table (DHT) after losing contact with them', async () => {
    const world = await existingCluster()
    const newcomer = world.actor(3)
    world.dispatch(world.actor(0), {
      kind: 'addresses',
      addresses: ['/ip4/192.168.0.1/tcp/1'],
      endpoints: [],
      lanAddress: null,
    })
    world.switchOn(newcomer)
    world.pass(5_000)
    world.isolate(newcomer)
    world.pass(10_000)
    const kinds = newcomer.effects.map(({ kind }) => kind)
    expect(kinds).toContain('dial')
    expect(kinds).toContain('lookup')
  })
})

describe('a node that waits in a crowd for a leader', () => {
  /** Returns three servers, of which only the first is on, and the first of 32 machines that wait to join. */
  async function crowd(): Promise<{ world: TestWorld; newcomer: Actor }> {
    const world = await existingCluster({}, LARGE_CLUSTER_MIN_MEMBERS)
    for (const [i, server] of world.actors.slice(0, 3).entries()) {
      const addresses = [`/ip4/192.168.0.${i + 1}/tcp/1`]
      world.dispatch(server, { kind: 'addresses', addresses, endpoints: [], lanAddress: null })
    }
    world.pass(2_000)
    for (const server of world.actors.slice(1, 3)) world.switchOff(server)
    world.pass(10_000)
    for (const actor of world.actors.slice(3)) world.switchOn(actor)
    world.pass(10_000)
    return { world, newcomer: world.actor(3) }
  }

  test('asks to join less often, and is admitted once there is a leader', async () => {
    const { world, newcomer } = await crowd()
    const earlierCount = sent(newcomer, 'join').length
    world.pass(10_000)
    expect(sent(newcomer, 'join')).toHaveLength(earlierCount + 2)

    world.switchOn(world.actor(1))
    world.until(() => memberOf(world.actor(0), newcomer) !== undefined)
  })

  test('dials one server at a time, and tries them all', async () => {
    const { world, newcomer } = await crowd()
    for (const actor of world.actors) if (actor !== newcomer && actor.isOn) world.switchOff(actor)
    newcomer.effects.length = 0
    world.pass(400_000)

    const dialled = newcomer.effects.flatMap((effect) => (effect.kind === 'dial' ? effect.peer : []))
    expect(dialled.length).toBeLessThanOrEqual(17)
    expect(new Set(dialled)).toEqual(new Set(planIn(newcomer).plan.voters))
  })
})

describe('a reply that redirects a join request to the leader', () => {
  test('is followed only if it comes from a server of the cluster that the node is joining', async () => {
    const world = await existingCluster({ admission: 'approve' }, 2)
    const [newcomer, stranger] = [world.actor(3), world.actor(4)]
    world.switchOn(newcomer)
    world.switchOn(stranger)
    world.pass(2_000)
    const [{ id: leader }, [server]] = [leaderOf(world), followersOf(world)]
    if (server === undefined) throw new Error('nobody follows')
    const { era } = planIn(newcomer).plan
    const answer = { kind: 'join.answer', era, leader, state: 'elsewhere' } as const
    const resendsJoin = (from: Actor, changes: object = {}): boolean => {
      const before = sent(newcomer, 'join').length
      world.receive(newcomer, from.id, { ...answer, ...changes })
      return sent(newcomer, 'join').length > before
    }
    expect(resendsJoin(server)).toBe(true)
    expect(resendsJoin(stranger)).toBe(false)
    expect(resendsJoin(server, { era: planIn(newcomer).base })).toBe(false)
    expect(resendsJoin(server, { leader: stranger.id })).toBe(false)
  })

  test('is ignored by a node that is already a member', async () => {
    const world = await formed({ count: 3 })
    const leader = leaderOf(world)
    const [server, other] = atLeast(2, followersOf(world))
    const addresses = ['/ip4/192.168.0.1/tcp/1']
    for (const actor of world.actors)
      world.dispatch(actor, { kind: 'addresses', addresses, endpoints: [], lanAddress: null })
    world.pass(2_000)
    const followsRedirect = (named: Actor): boolean => {
      const { era } = planIn(server).plan
      const [sentBefore, done] = [server.outbox.length, server.effects.length]
      world.receive(server, other.id, { kind: 'join.answer', era, leader: named.id, state: 'elsewhere' })
      const later = server.outbox.slice(sentBefore)
      const asks = later.some(({ to, message }) => to === named.id && message.kind === 'join')
      const effects = server.effects.slice(done)
      return asks || effects.some((effect) => effect.kind === 'dial' && effect.peer === named.id)
    }
    expect(followsRedirect(leader)).toBe(false)
    server.state.links.delete(leader.id)
    expect(followsRedirect(leader)).toBe(false)
    patchPlan(server, { members: planIn(server).plan.members.filter(({ id }) => id !== server.id) })
    expect(followsRedirect(server)).toBe(false)
  })
})

describe('a leader whose queue of pending plan changes is full', () => {
  test('answers a further join request with "queued", but does not grow the queue beyond its limit', async () => {
    const world = await existingCluster({}, 2)
    const leader = leaderOf(world)
    const { leadership } = leader.state.replication
    if (leadership === null) throw new Error('it does not lead')
    // Drop all messages, so that no log entry is committed and the queue cannot drain.
    world.drop = () => true
    const join = ({ id, keys, claim }: Actor): void => {
      const own = defined(leader.state.gossip.records.get(leader.id)?.signed.record)
      const record = signRecord(keys.crypto, { ...own, id, claim })
      world.receive(leader, id, { kind: 'join', era: planIn(leader).plan.era, record })
    }
    join(world.actor(3))
    expect(leadership.pending).not.toBeNull()
    while (leadership.queue.length < CHANGES_PER_ENTRY_MAX)
      leadership.queue.push({ kind: 'rename', node: leader.id })
    join(world.actor(4))
    expect(leadership.queue).toHaveLength(CHANGES_PER_ENTRY_MAX)
    expect(sent(leader, 'join.answer').at(-1)?.state).toBe('queued')
  })
})

describe('a node’s cluster-internal IP address', () => {
  test('stays reserved while the node is powered off, so a new machine gets the next address', async () => {
    const world = await existingCluster({}, 2)
    world.switchOn(world.actor(3))
    world.pass(5_000)
    world.switchOff(world.actor(3))
    world.switchOn(world.actor(4))
    world.pass(5_000)
    expect(memberOf(world.actor(0), world.actor(3))?.address).toBe('10.86.0.4')
    expect(memberOf(world.actor(0), world.actor(4))?.address).toBe('10.86.0.5')
  })

  test('is its LAN address if the mesh is disabled', async () => {
    const world = await existingCluster({ vpnMode: 'none' })
    world.switchOn(world.actor(3))
    world.pass(5_000)
    expect(memberOf(world.actor(0), world.actor(3))?.address).toBe('192.168.0.4')
  })
})
