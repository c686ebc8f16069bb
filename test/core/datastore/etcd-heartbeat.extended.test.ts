import { describe, expect, test } from 'vitest'
import { term } from '../../../src/core/base/ids.ts'
import { ETCD_HEARTBEAT_SLOWER_AFTER_MS } from '../../../src/core/base/timing.ts'
import { effectiveHeartbeatInterval } from '../../../src/core/kubernetes/etcd-heartbeat.ts'
import { defaultKubernetesSettings, kubernetesSettingsSchema } from '../../../src/core/kubernetes/settings.ts'
import {
  type Actor,
  createWorld,
  formed,
  genesisIn,
  leaderOf,
  planIn,
  sendCommand,
  statusIn,
  type TestWorld,
} from '../harness.ts'
import {
  agentsOf,
  configure,
  orderOf,
  reconcile,
  reconcileUntil,
  running,
  serversOf,
} from '../k3s-harness.ts'

/** Reports this latency between `far` and every other machine. */
function setLatency(world: TestWorld, far: Actor, ms: number | null): void {
  for (const actor of world.actors) {
    const others = actor === far ? world.actors.filter((other) => other !== far) : [far]
    const peers = ms === null ? [] : others.map(({ id }) => ({ id, ms }))
    world.dispatch(actor, { kind: 'latencies', peers })
  }
}

const heartbeat = (world: TestWorld): number | null =>
  effectiveHeartbeatInterval(planIn(leaderOf(world)).plan.settings)
const K0S = { distribution: 'k0s', k3s: defaultKubernetesSettings() } as const

describe('the etcd heartbeat interval', () => {
  test('is raised before the datastore is initialised if the latency between servers is high', async () => {
    const world = await formed({ count: 3, cluster: K0S })
    setLatency(world, world.actor(2), 180)
    reconcileUntil(world, () => planIn(world.actor(0)).plan.datastore.members.length === 3)
    expect(heartbeat(world)).toBe(250)
    expect(world.actors.map((actor) => orderOf(actor).settings.etcdHeartbeatMs)).toEqual([250, 250, 250])
    expect(planIn(world.actor(0)).plan.history.filter(({ cause }) => cause === 'upgrade')).toEqual([])
  })

  test('is raised by a rollout in a running cluster only if the latency between servers stays high', async () => {
    const world = await running({ count: 3, cluster: K0S }, {})
    const [far = world.actor(0)] = serversOf(world)
    const runFor = (ms: number): void => {
      for (let passed = 0; passed < ms; passed += 60_000) {
        world.pass(60_000)
        reconcile(world)
      }
    }
    setLatency(world, far, 180)
    runFor(ETCD_HEARTBEAT_SLOWER_AFTER_MS / 2)
    setLatency(world, far, null)
    runFor(60_000)
    setLatency(world, far, 180)
    runFor(ETCD_HEARTBEAT_SLOWER_AFTER_MS / 2)
    expect(heartbeat(world)).toBe(100)
    runFor(ETCD_HEARTBEAT_SLOWER_AFTER_MS / 2)
    reconcileUntil(world, () => planIn(world.actor(0)).plan.rollout?.state === 'done')
    expect(heartbeat(world)).toBe(250)
    const { history } = planIn(world.actor(0)).plan
    expect(history.filter(({ cause }) => cause === 'upgraded')).toHaveLength(3)
    expect(statusIn(world, world.actor(0)).problems.map(({ code }) => code)).not.toContain('config.differs')

    // New settings from an operator keep the heartbeat interval.
    configure(world, {
      version: null,
      rules: [],
      server: defaultKubernetesSettings().server,
      flannel: 'none',
    })
    expect(heartbeat(world)).toBe(250)
    reconcileUntil(world, () => planIn(world.actor(0)).plan.rollout?.state === 'done')
    // An explicit interval in the settings overrides the tuned interval.
    const env = { ETCD_HEARTBEAT_INTERVAL: '120' }
    configure(world, { server: { ...defaultKubernetesSettings().server, env } })
    expect(planIn(world.actor(0)).plan.settings.k3s?.server.env).toEqual(env)
  })

  test('stays at the k3s default if the latency between k3s servers is 400 ms', async () => {
    const world = await formed({
      count: 3,
      cluster: { distribution: 'k3s', k3s: defaultKubernetesSettings() },
    })
    setLatency(world, world.actor(2), 400)
    reconcileUntil(world, () => planIn(world.actor(0)).plan.datastore.members.length === 3)
    expect(planIn(world.actor(0)).plan.rollout).toBeNull()
  })
})

test('muster does not add a tuned etcd heartbeat interval to Kubernetes settings that are already at their size limit', async () => {
  const world = await formed({ count: 3, cluster: K0S })
  setLatency(world, world.actor(2), 180)
  reconcileUntil(world, () => planIn(world.actor(0)).plan.datastore.members.length === 3)
  const { server, ...others } = defaultKubernetesSettings()
  const filled = (count: number) => {
    const env = Object.fromEntries(Array.from({ length: count }, (_, i) => [`V${i}`, 'xxxxx']))
    return { ...others, server: { ...server, env } }
  }
  let most = 1
  while (kubernetesSettingsSchema.safeParse(filled(most + 1)).success) most += 1
  configure(world, filled(most))
  expect(planIn(world.actor(0)).plan.settings.k3s?.server.env).toEqual(filled(most).server.env)
})

test('the status reports the problem founding.far if machines that wait to form a cluster have high latency between them', async () => {
  const world = await createWorld({ count: 3, expect: 5, cluster: K0S })
  world.pass(3_000)
  setLatency(world, world.actor(2), 180)
  const problem = statusIn(world, world.actor(0)).problems.find(({ code }) => code === 'founding.far')
  expect(problem?.message).toMatch(/: \S+ \(180 ms\)$/)
  setLatency(world, world.actor(2), null)
  expect(statusIn(world, world.actor(0)).problems.map(({ code }) => code)).not.toContain('founding.far')
})

test('during bootstrap, a machine that measures high latency to its peers asks not to be a server', async () => {
  const world = await createWorld({ count: 3, expect: 5, cluster: K0S })
  const [far, candidate] = [world.actor(2), world.actor(0)]
  const promises = () => {
    world.receive(far, candidate.id, { kind: 'prepare', term: term(1), expect: 5 })
    return far.outbox.flatMap(({ message }) => (message.kind === 'promise' ? [message.promise] : []))
  }
  const others = world.actors.filter((actor) => actor !== far)
  world.dispatch(far, { kind: 'latencies', peers: others.map(({ id }) => ({ id, ms: null })) })
  expect(promises()).toEqual([])
  setLatency(world, far, 180)
  expect(promises()).toMatchObject([{ claim: { serverPreference: 'avoid' } }])
})

test('during bootstrap, a machine with high latency asks not to be a server even if it has measured only one peer', async () => {
  const world = await createWorld({ count: 4, expect: 8, cluster: { ...K0S, servers: 3 } })
  const [found, far] = [world.actor(0), world.actor(3)]
  world.pass(3_000)
  for (const { id } of [world.actor(1), world.actor(2)])
    world.dispatch(far, { kind: 'disconnected', peer: id })
  world.dispatch(far, { kind: 'latencies', peers: [{ id: found.id, ms: 150 }] })
  expect(far.state.claim.serverPreference).toBe('avoid')
  world.dispatch(found, { kind: 'latencies', peers: [{ id: far.id, ms: 150 }] })
  expect(found.state.claim.serverPreference).toBe('neutral')
})

test('a machine that is slow to measure the latency to its peers during bootstrap is still included in the genesis', async () => {
  const world = await createWorld({ count: 4, expect: 4, cluster: K0S })
  const slow = world.actor(3)
  const others = world.actors.filter((actor) => actor !== slow)
  world.dispatch(slow, { kind: 'latencies', peers: others.map(({ id }) => ({ id, ms: null })) })
  world.pass(1_500)
  world.dispatch(slow, { kind: 'latencies', peers: [] })
  world.until(() => world.actors.every(({ state }) => state.genesisId !== null))
  expect(genesisIn(world.actor(0)).genesis.members).toHaveLength(4)
})

test('the status warns about an agent’s high latency to the servers, but an operator can still promote that agent to server', async () => {
  const world = await running({ count: 4, cluster: { servers: 3 } })
  const [agent] = agentsOf(world)
  if (agent === undefined) throw new Error('no agent')
  setLatency(world, agent, 180)
  world.pass(5_000)
  // All muster releases choose machines with the preference `avoid` last when they select servers.
  expect(agent.state.claim.serverPreference).toBe('avoid')
  const name = planIn(agent).plan.members.find(({ id }) => id === agent.id)?.name
  const leader = leaderOf(world)
  const problem = statusIn(world, leader).problems.find(({ code }) => code === 'spares.far')
  expect(problem?.message).toContain(`${name} (180 ms from `)

  sendCommand(world, leader, { verb: 'promote', node: agent.id })
  world.pass(2_000)
  expect(leader.effects).toContainEqual(
    expect.objectContaining({
      kind: 'answer',
      ok: true,
      message: expect.stringContaining('it is 180 ms from '),
    }),
  )
  const codes = statusIn(world, leader).problems.map(({ code }) => code)
  expect(codes).toContain('servers.far')
  setLatency(world, agent, null)
  world.pass(15_000)
  expect(agent.state.claim.serverPreference).toBe('neutral')
})
