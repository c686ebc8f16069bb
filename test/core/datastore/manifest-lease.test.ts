import { describe, expect, test } from 'vitest'
import type { Term } from '../../../src/core/base/ids.ts'
import { MANIFEST_HANDOVER_DELAY_MS, MANIFEST_LEASE_DURATION_MS } from '../../../src/core/base/timing.ts'
import { manifestDeadlines, tickManifests } from '../../../src/core/datastore/manifest-lease.ts'
import { defaultKubernetesSettings, type Manifest } from '../../../src/core/kubernetes/settings.ts'
import { isServer } from '../../../src/core/plan/plan.ts'
import { defined } from '../../defined.ts'
import { copyOf } from '../detached-node.ts'
import {
  type Actor,
  followersOf,
  leaderOf,
  patchPlan,
  planIn,
  sendCommand,
  sent,
  type TestWorld,
} from '../harness.ts'
import { agentsOf, configure, orderOf, running, serversOf } from '../k3s-harness.ts'

const shop = (digit: string) => ({ name: 'shop', url: null, sha256: digit.repeat(64) })

const ordersOf = ({ effects }: Actor) =>
  effects.flatMap((each) => (each.kind === 'manifests' ? each.spec : []))

/** Returns the manifest version that this machine's k3s currently sees, or null. */
function visibleVersion(world: TestWorld, actor: Actor): string | null {
  const order = ordersOf(actor).at(-1)
  if (!actor.isOn || order?.until == null || world.now >= order.until) return null
  return order.planned.find(({ name }) => order.due.includes(name))?.sha256[0] ?? null
}

async function withShop(count: number): Promise<TestWorld> {
  const world = await running(
    { count, cluster: { servers: count === 5 ? 5 : 3 } },
    { manifests: [shop('1')] },
  )
  untilAllHave(world, '1')
  return world
}

/** Waits until the servers have this version, and checks that two versions are never exposed at once. */
function untilAllHave(world: TestWorld, version: string, servers = serversOf(world)): void {
  world.until(() => {
    const versions = world.actors.flatMap((actor) => visibleVersion(world, actor) ?? [])
    expect(new Set(versions).size).toBeLessThanOrEqual(1)
    return servers.every((server) => visibleVersion(world, server) === version)
  })
}

function update(world: TestWorld, at = leaderOf(world)): void {
  const { name, ...file } = shop('2')
  const command = { verb: 'manifest', name, file } as const
  world.dispatch(at, { kind: 'command', request: 'update', command, who: 'root', why: null, operator: null })
}

const follower = (world: TestWorld): Actor => defined(followersOf(world)[0])

describe('a server’s lease to apply Kubernetes manifests', async () => {
  const world = await withShop(3)
  const [leader, other] = [leaderOf(world), follower(world)]
  const { plan, index, term } = planIn(leader)

  function server(original = leader) {
    const { actor, state, step, effects } = copyOf(original, world.now)
    return {
      actor,
      state,
      /** Advances time, and returns the manifest orders issued meanwhile. */
      pass(ms: number, heartbeat?: { readonly term: Term }) {
        for (let left = ms; left > 0; left -= 100) {
          const { now } = step(100)
          if (heartbeat) state.heartbeats.lastLeaderHeartbeat = { ...heartbeat, planIndex: index, at: now }
          tickManifests(step())
        }
        return ordersOf({ ...actor, effects: effects.splice(0) })
      },
      /** Gives this server a plan that no other server has yet. */
      plan(manifests: Manifest[]): void {
        patchPlan(actor, {
          settings: { ...plan.settings, k3s: { ...defaultKubernetesSettings(), manifests } },
        })
        Object.assign(planIn(actor), { index: index + 1 })
      },
    }
  }

  test('is renewed every second while the cluster has manifests, and is not renewed if it has none', () => {
    const node = server()
    node.pass(1_000)
    const orders = node.pass(5_000)
    expect(orders.map(({ due }) => due)).toEqual(Array(5).fill(['shop']))
    expect(manifestDeadlines(node.state)).toMatchObject([
      { at: world.now + 6_000 + MANIFEST_LEASE_DURATION_MS },
    ])
    node.plan([])
    expect([node.pass(5_000).length, manifestDeadlines(node.state)]).toEqual([1, []])
  })

  test.each([
    ['the leader', leader],
    ['a follower', other],
  ])(
    'is not renewed while the server is %s in a new Raft term that has no committed entry yet',
    (_, actor) => {
      const node = server(actor)
      node.pass(100, { term })
      const next = { term: (term + 1) as Term }
      Object.assign(node.state.replication, { leaderTerm: next.term })
      expect(node.pass(MANIFEST_LEASE_DURATION_MS - 100, next)).toEqual([])
      expect(node.pass(10_000, next)).toMatchObject([{ due: [], until: null }])
    },
  )

  test('allows the server to apply a newly added manifest only after a delay', () => {
    const node = server()
    node.plan([shop('1'), { ...shop('1'), name: 'till' }])
    node.state.heartbeats.planIndexes.clear()
    expect(node.pass(100)).toMatchObject([{ due: ['shop'] }])
    expect(node.pass(MANIFEST_HANDOVER_DELAY_MS).at(-1)?.due).toEqual(['shop', 'till'])
  })

  test.each<[string, (actor: Actor) => unknown]>([
    [
      'is found to be a clone of another machine',
      ({ state }) => Object.assign(state, { blocked: { code: 'node.cloned' } }),
    ],
    [
      'is checking whether its disk is an old copy',
      ({ state }) => Object.assign(state.staleDiskCheck, { until: world.now }),
    ],
    [
      'finds that its disk was restored from an old copy',
      ({ state }) => Object.assign(state.durable, { restored: true }),
    ],
    [
      'has rolled back its OS and must restore the datastore',
      (actor) =>
        Object.assign(planIn(actor).plan, {
          os: { restore: { node: actor.id, isBegun: false }, moved: [actor.id], under: [] },
        }),
    ],
  ])('ends at once if the server %s', (_, change) => {
    const node = server()
    change(node.actor)
    expect(node.pass(100)).toMatchObject([{ due: [], until: null }])
  })

  test('is not granted in a cluster that runs no Kubernetes', () => {
    const node = server()
    patchPlan(node.actor, { settings: { ...plan.settings, distribution: 'etcd', k3s: null } })
    expect(node.pass(5_000)).toEqual([])
  })
})

describe('a new version of a Kubernetes manifest', () => {
  test.each([1, 3])(
    'is applied on every server within six seconds if the number of servers is %i',
    async (count) => {
      const world = await withShop(count)
      const startedAt = world.now
      update(world)
      untilAllHave(world, '2')
      expect(world.now - startedAt).toBeLessThanOrEqual(6_000)
      for (let seconds = 0; seconds < 30; seconds++) {
        world.pass(1_000)
        for (const server of world.actors) expect(visibleVersion(world, server)).toBe('2')
      }
    },
  )

  test('reaches all servers even while a settings rollout is paused', async () => {
    const world = await withShop(3)
    configure(world, { registry: true })
    const command = { verb: 'rollout', to: 'pause' } as const
    sendCommand(world, leaderOf(world), command, { request: 'p' })
    update(world)
    untilAllHave(world, '2')
    expect(orderOf(leaderOf(world)).settings).toMatchObject({ registry: false, manifests: [shop('2')] })
  })

  test('is held back until a partitioned server’s lease to apply the old version has expired', async () => {
    const world = await withShop(3)
    const lost = follower(world)
    world.drop = (from, to) => from === lost || to === lost
    update(world)
    untilAllHave(
      world,
      '2',
      serversOf(world).filter((server) => server !== lost),
    )
    world.drop = () => false
    untilAllHave(world, '2')
  })

  test('is held back until the servers on the minority side of a network partition have stopped applying the old version', async () => {
    const world = await withShop(5)
    const deposed = leaderOf(world)
    const minority = [deposed, follower(world)]
    const majority = world.actors.filter((actor) => !minority.includes(actor))
    world.drop = (from, to) => minority.includes(from) !== minority.includes(to)
    // A broken connection triggers an immediate election, while the old leader still assumes that it has a quorum.
    for (const actor of majority) world.dispatch(actor, { kind: 'disconnected', peer: deposed.id })
    const successor = () => majority.find(({ state }) => state.replication.role === 'leader')
    world.until(() => successor() !== undefined)
    expect(minority.map((actor) => visibleVersion(world, actor))).toEqual(['1', '1'])
    update(world, successor())
    untilAllHave(world, '2', majority)
  })
})

describe('a server that missed a manifest update', () => {
  test('applies no manifest while isolated, and only the new version after it reconnects', async () => {
    const world = await withShop(3)
    const late = follower(world)
    world.switchOff(late)
    update(world)
    world.pass(2 * MANIFEST_HANDOVER_DELAY_MS)
    const before = ordersOf(late).length
    world.isolate(late)
    world.switchOn(late)
    world.pass(60_000)
    expect(ordersOf(late).slice(before)).toMatchObject([{ due: [], until: null }])
    world.rejoin(late)
    untilAllHave(world, '2')
  })

  test('stops applying the old manifest even if it still receives the leader’s heartbeats', async () => {
    const world = await withShop(3)
    const late = follower(world)
    world.drop = (_from, to, { kind }) => to === late && kind !== 'lead'
    update(world)
    untilAllHave(world, '2', [leaderOf(world)])
    expect(planIn(late).index).toBeLessThan(planIn(leaderOf(world)).index)
  })

  test('does not resume applying the old manifest when delayed heartbeats from the leader arrive', async () => {
    const world = await withShop(3)
    const [leader, late] = [leaderOf(world), follower(world)]
    const old = sent(leader, 'lead').slice(-4)
    world.drop = (from, to) => from === late || to === late
    update(world)
    untilAllHave(world, '2', [leader])
    for (const heartbeat of old) world.receive(late, leader.id, heartbeat)
    for (let ms = 0; ms <= MANIFEST_LEASE_DURATION_MS; ms += 500) {
      expect(visibleVersion(world, late)).toBeNull()
      world.pass(500)
    }
  })
})

test('no server applies Kubernetes manifests while the datastore is being restored', async () => {
  const world = await withShop(3)
  const leader = leaderOf(world)
  const command = { verb: 'restore', node: leader.id, backup: planIn(leader).plan.era } as const
  world.dispatch(leader, { kind: 'command', request: 'r', command, who: 'root', why: null, operator: null })
  expect(planIn(leader).plan.datastore.remains).not.toBeNull()
  for (const server of world.actors) expect(ordersOf(server).at(-1)).toMatchObject({ due: [], until: null })
})

describe('an agent', () => {
  async function withAgent() {
    const world = await withShop(4)
    const agent = defined(agentsOf(world)[0])
    const leader = leaderOf(world)
    const isPromoted = (): boolean => isServer(planIn(leader).plan, agent.id)
    return { world, agent, leader, isServed: isPromoted }
  }

  test('neither requests nor receives Kubernetes manifests until it is promoted to server', async () => {
    const { world, agent, leader, isServed: isPromoted } = await withAgent()
    expect(ordersOf(agent).filter(({ shouldFetch: isWanted }) => isWanted)).toEqual([])
    expect(orderOf(agent).settings.manifests).toBeUndefined()
    expect(isPromoted()).toBe(false)
    const command = { verb: 'promote', node: agent.id } as const
    world.dispatch(leader, { kind: 'command', request: 'p', command, who: 'root', why: null, operator: null })
    world.until(isPromoted)
    expect(ordersOf(agent).at(-1)).toMatchObject({ shouldFetch: true, planned: [shop('1')] })
  })
})
