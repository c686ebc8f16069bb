import { describe, expect, test } from 'vitest'
import type { HostProblem } from '../../src/core/base/problem.ts'
import { K3S_STARTUP_TIMEOUT_MS, UPGRADE_ERROR_GRACE_MS } from '../../src/core/base/timing.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { agentSecretFrom } from '../../src/core/membership/secrets.ts'
import type { ObservedDistributionState } from '../../src/core/plan/specs.ts'
import { atLeast, defined } from '../defined.ts'
import { type Actor, formed, leaderOf, logged, planIn, sent, statusIn } from './harness.ts'
import {
  agentsOf,
  CLUSTER_ID,
  factsOf,
  orderOf,
  reconcile,
  reconcileUntil,
  running,
  serversOf,
} from './k3s-harness.ts'

const action = (actor: Actor): string => (actor.order?.kind === 'k3s' ? actor.order.action : 'none')
const K3S = { distribution: 'k3s', k3s: defaultKubernetesSettings() } as const

describe('k3s servers', () => {
  test('stay out of the datastore until they have downloaded the k3s binary, while servers that have the binary proceed', async () => {
    const world = await formed({ count: 3, cluster: K3S })
    reconcile(world, () => ({ prepared: null }))
    world.pass(60_000)
    expect(planIn(world.actor(0)).plan.act).toBeNull()
    const [slow] = serversOf(world)
    reconcileUntil(
      world,
      () => planIn(world.actor(0)).plan.datastore.members.length === 2,
      (actor) => (actor === slow ? { prepared: null } : {}),
    )
    world.pass(60_000)
    expect(planIn(world.actor(0)).plan.datastore.members).not.toContain(slow?.id)
  })

  test('form a three-member datastore through one initialisation and two joins, and the plan records the datastore’s cluster ID', async () => {
    const world = await running({ count: 5 })
    const { datastore, history } = planIn(world.actor(0)).plan
    expect(datastore.clusterId).toBe(CLUSTER_ID)
    expect(datastore.members).toHaveLength(3)
    const causes = history.map(({ cause }) => cause)
    expect(causes.filter((cause) => cause === 'initialise')).toHaveLength(1)
    expect(causes.filter((cause) => cause === 'joined')).toHaveLength(2)
  })

  describe('that keep failing to join the datastore', () => {
    const ERROR: HostProblem = { code: 'k3s.port-taken', severity: 'error', message: 'taken', hint: 'end it' }
    /** The first server is healthy, and a second server cannot join. */
    const stuck = async (others: (actor: Actor, holder: Actor) => Partial<ObservedDistributionState>) => {
      const world = await formed({ count: 3, cluster: K3S })
      let holder: Actor | undefined
      const except = (actor: Actor): Partial<ObservedDistributionState> => {
        const { act } = planIn(world.actor(0)).plan
        if (act?.kind === 'join') holder ??= world.actors.find(({ id }) => id === act.node)
        if (holder === undefined || actor === holder)
          return action(actor) === 'join' ? { healthy: false, problems: [ERROR] } : {}
        return others(actor, holder)
      }
      reconcileUntil(world, () => holder !== undefined && action(holder) === 'join', except)
      const began = world.now
      const isOver = (): boolean => planIn(world.actor(0)).plan.datastore.aborted.length > 0
      return { world, began, except, isOver, holder: () => holder }
    }

    test('lose the disruption lock after a minute, so that another server can join', async () => {
      const { world, began, except, isOver, holder } = await stuck(() => ({}))
      reconcileUntil(world, isOver, except)
      expect(planIn(world.actor(0)).plan.datastore.aborted).toEqual([holder()?.id])
      expect(world.now - began).toBeGreaterThan(UPGRADE_ERROR_GRACE_MS - 1_000)
      expect(world.now - began).toBeLessThan(UPGRADE_ERROR_GRACE_MS + 10_000)
      reconcileUntil(world, () => planIn(world.actor(0)).plan.datastore.members.length === 2, except)
      expect(planIn(world.actor(0)).plan.datastore.members).not.toContain(holder()?.id)
      reconcileUntil(world, () => planIn(world.actor(0)).plan.datastore.members.length === 3)
    })

    test('get a full minute for each join attempt before they lose the disruption lock', async () => {
      const { world, except } = await stuck((actor) =>
        action(actor) === 'join' ? { healthy: false, problems: [ERROR] } : {},
      )
      const lasted: number[] = []
      let { attempt, since } = { attempt: 0, since: world.now }
      reconcileUntil(
        world,
        () => {
          const { act } = planIn(world.actor(0)).plan
          if (act === null || act.attempt === attempt) return false
          if (attempt > 0) lasted.push(world.now - since)
          attempt = act.attempt
          since = world.now
          return lasted.length === 4
        },
        except,
      )
      // The first attempt began before the measurement.
      for (const ms of lasted.slice(1)) expect(ms).toBeGreaterThan(UPGRADE_ERROR_GRACE_MS - 1_000)
      for (const ms of lasted) expect(ms).toBeLessThan(UPGRADE_ERROR_GRACE_MS + 10_000)
    })

    test('keep the disruption lock until the join times out if no other server is ready to join', async () => {
      const { world, began, except, isOver } = await stuck(() => ({ prepared: null }))
      reconcileUntil(world, isOver, except)
      expect(world.now - began).toBeGreaterThan(K3S_STARTUP_TIMEOUT_MS - 1_000)
    })
  })

  test('report the datastore as lost after etcd has been unhealthy for 16 seconds, but not yet after 6 seconds', async () => {
    const world = await running({ count: 3 })
    const server = world.actor(0)
    world.pass(5_000)
    const members = planIn(server).plan.members.map(({ name }) => ({ name, voter: true, healthy: false }))
    world.dispatch(server, {
      kind: 'distribution',
      observed: factsOf(world, server, { healthy: false, members }),
    })
    const lost = () => statusIn(world, server).problems.find(({ code }) => code === 'datastore-lost')
    world.pass(6_000)
    expect(lost()).toBeUndefined()
    world.pass(10_000)
    expect(lost()?.message).toMatch(/but host-\d, host-\d do not answer/)
    expect(lost()?.message).not.toContain(statusIn(world, server).self.name)
    expect(lost()?.hint).toMatch(/^most servers are on and connected: run `muster status`/)
  })

  test('report no errors while they wait for the other servers after a cluster shutdown', async () => {
    const world = await running({ count: 3 })
    const server = world.actor(0)
    for (const actor of world.actors) world.switchOff(actor)
    world.switchOn(server)
    world.dispatch(server, { kind: 'shutdown', hold: 'returning' })
    world.dispatch(server, {
      kind: 'distribution',
      observed: factsOf(world, server, { healthy: false, members: [] }),
    })
    world.pass(30_000)
    const errors = () =>
      statusIn(world, server).problems.flatMap(({ code, severity }) => (severity === 'error' ? code : []))
    expect(errors()).toEqual([])
    expect(statusIn(world, server).distribution.silent).toBe(true)
    world.dispatch(server, { kind: 'shutdown', hold: null })
    expect(errors()).toEqual(['leader.none', 'datastore-lost'])
  })

  test('do not report the datastore as lost while they are joining etcd and cannot see its other members yet', async () => {
    const world = await formed({ count: 3, cluster: K3S })
    const late = (actor: Actor): Partial<ObservedDistributionState> => {
      const { members } = planIn(world.actor(0)).plan
      const unseen = members.map(({ name }) => ({ name, voter: true, healthy: false }))
      return action(actor) === 'join' ? { healthy: false, members: unseen } : {}
    }
    const joiner = (): Actor | undefined => serversOf(world).find((server) => action(server) === 'join')
    reconcileUntil(world, () => joiner() !== undefined, late)
    reconcile(world, late)
    world.pass(10_000)
    const found = defined(joiner())
    expect(statusIn(world, found).problems.map(({ code }) => code)).not.toContain('datastore-lost')
  })

  test('each get a configuration that lists all servers and the other etcd members', async () => {
    const world = await running({ count: 5 })
    const names = planIn(world.actor(0))
      .plan.members.filter(({ role }) => role === 'server')
      .map(({ name }) => name)
    for (const server of serversOf(world)) {
      const order = orderOf(server)
      expect(order.servers.map(({ name }) => name)).toEqual(names)
      expect(order.members).toHaveLength(2)
      expect(order.members.map(({ id }) => id)).not.toContain(server.id)
      expect(order).toMatchObject({ role: 'server', action: 'run', clusterId: CLUSTER_ID, revision: 0 })
      expect(order.secret).toHaveLength(32)
      expect(order.agentSecret).toEqual(agentSecretFrom(order.secret ?? new Uint8Array(), 0))
    }
  })

  test('are all recorded in the plan as datastore members even if the datastore is external', async () => {
    const world = await running({ count: 3 }, { external: true })
    expect(planIn(world.actor(0)).plan.datastore.members).toHaveLength(3)
    for (const server of serversOf(world)) expect(orderOf(server).settings.external).toBe(true)
  })

  test('are not shown as ready in the status if the datastore is healthy but Kubernetes is not ready', async () => {
    const world = await running({ count: 3 })
    const server = defined(serversOf(world)[0])
    expect(statusIn(world, server).self.stage).toBe('ready')
    world.dispatch(server, { kind: 'distribution', observed: factsOf(world, server, { ready: false }) })
    expect(statusIn(world, server).self.stage).toBe('distributing')
  })
})

describe('k3s agents', () => {
  test('start only after a server has initialised the datastore', async () => {
    const world = await formed({ count: 5, cluster: K3S })
    world.pass(3_000)
    for (const agent of agentsOf(world)) {
      expect(orderOf(agent)).toMatchObject({ role: 'agent', action: 'stop', secret: null })
      expect(orderOf(agent).agentSecret).not.toBeNull()
    }
    reconcileUntil(world, () => planIn(world.actor(0)).plan.datastore.clusterId !== null)
    world.pass(1_000)
    const [server] = serversOf(world)
    for (const agent of agentsOf(world)) {
      expect(orderOf(agent)).toMatchObject({ action: 'run', clusterId: CLUSTER_ID })
      expect(orderOf(agent).agentSecret).toEqual(server && orderOf(server).agentSecret)
    }
  })

  test('store their k3s join secret encrypted, and do not request it again after a restart', async () => {
    const world = await running({ count: 4 })
    const agent = defined(agentsOf(world)[0])
    const { agentSecret } = orderOf(agent)
    const kept = agent.disk?.agentSecret?.sealed ?? new Uint8Array()
    expect([...kept].join()).not.toBe([...(agentSecret ?? [])].join())
    const asked = sent(agent, 'secret.ask').length
    world.switchOff(agent)
    agent.order = null
    world.switchOn(agent)
    world.pass(5_000)
    expect(orderOf(agent).agentSecret).toEqual(agentSecret)
    expect(sent(agent, 'secret.ask')).toHaveLength(asked)
  })

  test('get the k3s join secret from another server if one server’s replies are lost', async () => {
    const world = await formed({ count: 4, off: (i) => i === 3, expect: 3, cluster: K3S })
    const unreachable = serversOf(world)[0]
    world.drop = (from, _to, message) => from === unreachable && message.kind === 'secret'
    const newcomer = world.actor(3)
    world.switchOn(newcomer)
    world.until(() => newcomer.state.durable.agentSecret !== null)
    expect(logged(newcomer, 'secret.received')).toHaveLength(1)
  })

  test('do not get the k3s join secret from any server until they are cluster members', async () => {
    const world = await running({ count: 4, expect: 3, off: (i) => i === 3 })
    const stranger = world.actor(3)
    const { era } = planIn(world.actor(0)).plan
    for (const server of serversOf(world)) {
      world.receive(server, stranger.id, { kind: 'secret.ask', era, generation: 0 })
      expect(sent(server, 'secret')).toEqual([])
      expect(logged(server, 'secret.refused')).toHaveLength(1)
    }
  })

  test('reject a k3s join secret if the sender is not a server or the secret is encrypted for another node', async () => {
    const world = await formed({ count: 4, cluster: K3S, settings: () => ({}) })
    world.until(() => agentsOf(world).every(({ state }) => state.durable.agentSecret !== null))
    const [agent] = atLeast(1, agentsOf(world))
    const [server] = atLeast(1, serversOf(world))
    const { era } = planIn(agent).plan
    const seal = (to: Actor): Uint8Array =>
      server.keys.crypto.seal(
        to.claim.sealKey,
        `agents ${agent.settings.networkId} 0`,
        new Uint8Array(32).fill(9),
        new Uint8Array(32),
      )
    agent.state.durable = { ...agent.state.durable, agentSecret: null }
    const before = logged(agent, 'message.refused').length
    world.receive(agent, agent.id, { kind: 'secret', era, generation: 0, sealed: seal(agent) })
    world.receive(agent, server.id, { kind: 'secret', era, generation: 0, sealed: seal(server) })
    expect(logged(agent, 'message.refused')).toHaveLength(before + 2)
  })

  test('inherit a replaced machine’s name only after that machine’s Kubernetes Node is deleted', async () => {
    const world = await running({ count: 5 })
    const [old, replacement] = atLeast(2, agentsOf(world))
    const leader = leaderOf(world)
    const nameOf = (of: Actor): string | undefined =>
      planIn(leader).plan.members.find(({ id }) => id === of.id)?.name
    const [oldName, firstName] = [nameOf(old) ?? '', nameOf(replacement) ?? '']
    const node = (name: string) => ({ name, ready: true, version: null })
    reconcile(world, (actor) => (actor === leader ? { nodes: [node(oldName), node(firstName)] } : {}))
    const command = { verb: 'replace', old: old.id, new: replacement.id } as const
    const asked = { request: 'replace', who: 'root', why: null, operator: null }
    world.dispatch(leader, { kind: 'command', command, ...asked })
    world.pass(5_000)
    expect(orderOf(leader).gone).toContain(oldName)
    expect(nameOf(replacement)).toBe(firstName)
    reconcile(world, (actor) => (actor === leader ? { nodes: [node(firstName)] } : {}))
    world.until(() => nameOf(replacement) === oldName)
    world.pass(1_000)
    expect(orderOf(leader).gone).toEqual([firstName])
  })

  test('report distribution.no-server if they cannot reach any server', async () => {
    const world = await running({ count: 4 })
    const agent = defined(agentsOf(world)[0])
    for (const server of serversOf(world)) world.switchOff(server)
    world.dispatch(agent, { kind: 'distribution', observed: factsOf(world, agent, { ready: false }) })
    world.pass(10_000)
    const codes = statusIn(world, agent).problems.map(({ code }) => code)
    expect(codes).toContain('distribution.no-server')
    expect(codes).toContain('datastore-lost')
  })
})
