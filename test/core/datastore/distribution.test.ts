import { describe, expect, test } from 'vitest'
import { NO_DATASTORE } from '../../../sim/engine/defaults.ts'
import { millis, type NodeId } from '../../../src/core/base/ids.ts'
import {
  DATASTORE_INIT_TIMEOUT_MS,
  DATASTORE_JOIN_TIMEOUT_MS,
  STALE_DISK_CHECK_TIMEOUT_MS,
} from '../../../src/core/base/timing.ts'
import { buildDistributionSpec } from '../../../src/core/datastore/distribution.ts'
import type { DisruptionLock, Plan } from '../../../src/core/plan/plan.ts'
import type { ObservedDistributionState } from '../../../src/core/plan/specs.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, formed, leaderOf, logged, patchPlan, planIn, type TestWorld } from '../harness.ts'

const holderOf = ({ actors }: TestWorld): Actor | undefined => {
  const plan = actors.find((actor) => actor.isOn)?.state.durable.certified?.plan
  return actors.find(({ id }) => id === plan?.act?.node)
}
const action = (actor: Actor): string => (actor.order?.kind === 'etcd' ? actor.order.action : 'none')

/** Reports from the driver that this node's datastore member is healthy. */
function reportHealthy(
  world: TestWorld,
  actor: Actor,
  clusterId = 'ds-1',
  changes: Partial<ObservedDistributionState> = {},
): void {
  const { plan } = planIn(actor)
  world.dispatch(actor, {
    kind: 'distribution',
    observed: {
      ...NO_DATASTORE,
      version: '3.5',
      dataPresent: true,
      dataEpoch: plan.datastore.epoch,
      dataGenesis: plan.era,
      running: true,
      healthy: true,
      voter: true,
      clusterId,
      members: plan.members.map(({ name }) => ({ name, voter: true, healthy: true })).slice(0, 1),
      ...changes,
    },
  })
}

async function initialising(count = 3): Promise<{ world: TestWorld; first: Actor }> {
  const world = await formed({ count, cluster: { distribution: 'etcd' } })
  world.until(() => world.actors.some((actor) => action(actor) === 'initialise'))
  const first = defined(holderOf(world))
  return { world, first }
}

/** Completes each server's join until all servers are datastore members. */
function completeAll(world: TestWorld): Actor[] {
  const order: Actor[] = []
  world.until(() => {
    const holder = holderOf(world)
    if (
      holder !== undefined &&
      action(holder) !== 'stop' &&
      action(holder) !== 'run' &&
      !order.includes(holder)
    ) {
      order.push(holder)
      reportHealthy(world, holder)
    }
    const { plan } = planIn(world.actor(0))
    return plan.act === null && plan.datastore.members.length === plan.voters.length
  })
  return order
}

describe('the datastore', () => {
  test('is initialised by one server, and the other servers then join it one at a time', async () => {
    const { world, first } = await initialising(5)
    for (const actor of world.actors) if (actor !== first) expect(action(actor)).not.toBe('initialise')
    const order = completeAll(world)
    const { plan } = planIn(world.actor(0))
    expect(order[0]).toBe(first)
    expect(order).toHaveLength(plan.voters.length)
    expect(plan.datastore.members).toEqual(order.map(({ id }) => id))
    expect(plan.datastore.epoch).toBe(1)
    for (const actor of world.actors) {
      expect(action(actor)).toBe(plan.voters.includes(actor.id) ? 'run' : 'stop')
    }
  })

  test('has a secret that every server receives and no agent receives', async () => {
    const { world } = await initialising(5)
    completeAll(world)
    for (const actor of world.actors) {
      const length = actor.order?.kind === 'etcd' ? actor.order.secret.length : -1
      expect(length).toBe(planIn(actor).plan.voters.includes(actor.id) ? 32 : 0)
    }
  })

  test('is not created with distribution `none`', async () => {
    const world = await formed({ count: 3, cluster: { distribution: 'none' } })
    world.pass(10_000)
    expect(planIn(world.actor(0)).plan.act).toBeNull()
    expect(world.actors.map((actor) => actor.order?.kind)).toEqual(['none', 'none', 'none'])
  })
})

describe('during datastore initialisation,', () => {
  test('another server starts over with a new datastore if the initialising server crashes', async () => {
    const { world, first } = await initialising()
    world.switchOff(first)
    world.pass(2 * DATASTORE_INIT_TIMEOUT_MS)
    const next = holderOf(world)
    expect(next).toBeDefined()
    expect(next).not.toBe(first)
    if (next !== undefined) expect(planIn(next).plan.datastore.epoch).toBeGreaterThan(1)
  })

  test('a server that returns from a network partition stops its own datastore if another server has taken over', async () => {
    const { world, first } = await initialising()
    world.isolate(first)
    reportHealthy(world, first, 'ds-late')
    expect(first.state.locks.result).toMatchObject({ outcome: { clusterId: 'ds-late' } })
    world.pass(2 * DATASTORE_INIT_TIMEOUT_MS)
    const next = defined(world.actors.find((actor) => actor !== first && action(actor) === 'initialise'))
    world.rejoin(first)
    world.pass(5_000)
    expect(planIn(first).plan.datastore.clusterId).toBeNull()
    expect(action(first)).toBe('stop')
    reportHealthy(world, next, 'ds-2')
    world.until(() => planIn(first).plan.datastore.clusterId !== null)
    expect(planIn(first).plan.datastore.clusterId).toBe('ds-2')
  })

  test('the initialising server keeps the disruption lock for twice the normal timeout if the server stays reachable', async () => {
    const { world, first } = await initialising()
    world.pass(DATASTORE_INIT_TIMEOUT_MS + 5_000)
    expect(holderOf(world)).toBe(first)
    world.pass(DATASTORE_INIT_TIMEOUT_MS)
    expect(holderOf(world)).not.toBe(first)
  })

  test('the initialising server gets no extension of its timeout if the server is reachable but blocked', async () => {
    const { world, first } = await initialising()
    // Simulate a stale disk: the node stops voting, but still requests plans.
    first.state.blocked = { code: 'state.restored', message: 'an old copy', hint: 'reset it' }
    const began = world.now
    while (world.now - began < 1.5 * DATASTORE_INIT_TIMEOUT_MS) {
      world.pass(1_000)
      const others = world.actors.filter((actor) => actor !== first)
      for (const other of others) world.receive(other, first.id, { kind: 'genesis.pull' })
    }
    expect(holderOf(world)).not.toBe(first)
  })

  test('a cluster’s only server keeps the disruption lock even after the initialisation times out', async () => {
    const world = await formed({ count: 1, cluster: { distribution: 'etcd' } })
    world.pass(5 * DATASTORE_INIT_TIMEOUT_MS)
    expect(planIn(world.actor(0)).plan.datastore.epoch).toBe(1)
    expect(logged(world.actor(0), 'act.given-up')).toEqual([])
  })

  test('the initialising server resumes with the same datastore after a restart', async () => {
    const { world, first } = await initialising()
    world.switchOff(first)
    world.pass(1_000)
    first.order = null
    world.switchOn(first)
    world.until(() => action(first) === 'initialise')
    expect(planIn(first).plan.datastore.epoch).toBe(1)
  })
})

describe('the etcd configuration that muster computes for a server', () => {
  test('omits an etcd member that is being removed from the cluster', async () => {
    const { world } = await initialising()
    completeAll(world)
    const [server, other, third] = atLeast(3, world.actors)
    const orderUnder = (act: DisruptionLock | null, isMember = true) => {
      const { datastore } = planIn(server).plan
      const members = [other.id, third.id, ...(isMember ? [server.id] : [])]
      patchPlan(server, { act, datastore: { ...datastore, members } })
      server.state.locks.permittedLockId = act?.attempt ?? null
      const { state, keys } = server
      const step = { now: world.now, crypto: keys.crypto, state, effects: [], dirty: false }
      const order = buildDistributionSpec(step)
      return order?.kind === 'etcd' ? [order.action, order.members.map(({ id }) => id)] : []
    }
    const both = [other.id, third.id].sort()
    expect(orderUnder(null)).toEqual(['run', expect.arrayContaining(both)])
    const act = { kind: 'remove', node: other.id, attempt: 90, why: 'demoted', successor: null } as const
    expect(orderUnder(act)).toEqual(['run', [third.id]])
    const own = { node: server.id, attempt: 91 }
    expect(orderUnder({ kind: 'run', acceptDowntime: false, ...own }, false)[0]).toBe('stop')
    expect(orderUnder({ kind: 'reboot', ...own }, false)[0]).toBe('stop')
    expect(orderUnder({ kind: 'upgrade', ...own }, false)[0]).toBe('run')
    expect(orderUnder({ kind: 'join', ...own }, false)[0]).toBe('join')
  })
})

describe('a server with existing datastore data', () => {
  test('never initialises a new datastore after all servers restart', async () => {
    const { world } = await initialising()
    completeAll(world)
    for (const actor of world.actors) {
      world.switchOff(actor)
      actor.order = null
      world.switchOn(actor)
    }
    world.pass(300_000)
    expect(world.actors.map(action)).toEqual(['run', 'run', 'run'])
    expect(planIn(world.actor(0)).plan.datastore.epoch).toBe(1)
  })

  test('starts its datastore after a short wait for peers, even if all other servers stay powered off', async () => {
    const { world } = await initialising()
    completeAll(world)
    for (const actor of world.actors) world.switchOff(actor)
    const [a] = atLeast(1, world.actors)
    a.order = null
    world.switchOn(a)
    expect(a.order).toBeNull()
    world.pass(STALE_DISK_CHECK_TIMEOUT_MS)
    expect(action(a)).toBe('run')
  })
})

describe('adding a server to the datastore:', () => {
  async function joining(): Promise<{ world: TestWorld; first: Actor; joiner: Actor }> {
    const { world, first } = await initialising()
    reportHealthy(world, first)
    world.until(() => world.actors.some((actor) => action(actor) === 'join'))
    const joiner = defined(holderOf(world))
    return { world, first, joiner }
  }

  test('the joining server is given the datastore’s member list and cluster ID', async () => {
    const { first, joiner } = await joining()
    expect(joiner.order).toMatchObject({ clusterId: 'ds-1', epoch: 1 })
    expect(joiner.order?.kind === 'etcd' ? joiner.order.members.map(({ id }) => id) : []).toEqual([first.id])
  })

  test('the joining server reports success only if the datastore’s cluster ID matches the plan', async () => {
    const { world, joiner } = await joining()
    world.drop = () => true
    const doneCount = (): number => logged(joiner, 'act.done').length
    reportHealthy(world, joiner, 'ds-2')
    expect(doneCount()).toBe(0)
    reportHealthy(world, joiner)
    reportHealthy(world, joiner)
    expect(doneCount()).toBe(1)
    const none = { reason: null, before: null, left: [], moved: [], under: [], snapshot: null }
    const limits = { rotates: false, acceptDowntime: false, maxUnavailable: 1 }
    patchPlan(joiner, { rollout: { kind: 'distribution', number: 1, state: 'done', ...none, ...limits } })
    reportHealthy(world, joiner)
    expect(doneCount()).toBe(2)
  })

  test('the joining server keeps the disruption lock even if an earlier lock holder’s timer has expired', async () => {
    const { world, joiner } = await joining()
    const leader = leaderOf(world)
    const at = millis(world.now - 10 * DATASTORE_JOIN_TIMEOUT_MS)
    leader.state.locks.heldSince = { attempt: 0, at }
    world.pass(5_000)
    expect(planIn(leader).plan.act).toMatchObject({ kind: 'join', node: joiner.id })
  })

  test('a server that crashes while joining loses the disruption lock, and retries after the next server has joined', async () => {
    const { world, joiner } = await joining()
    world.switchOff(joiner)
    world.pass(DATASTORE_JOIN_TIMEOUT_MS + 10_000)
    const { plan } = planIn(world.actors.find((actor) => actor.isOn) ?? joiner)
    expect(plan.datastore.aborted).toEqual([joiner.id])
    expect(plan.act?.node).not.toBe(joiner.id)
    const next = defined(holderOf(world))
    reportHealthy(world, next)
    world.switchOn(joiner)
    world.until(() => action(joiner) === 'join')
  })

  test('the leader aborts the join after a timeout if the server’s success report has an invalid signature', async () => {
    const { world, joiner } = await joining()
    const { act } = planIn(joiner).plan
    if (act === null) throw new Error('no lock')
    const outcome = {
      act: 'join' as const,
      node: joiner.id,
      attempt: act.attempt,
      epoch: 1,
      clusterId: 'ds-1',
      revision: 0,
      signature: new Uint8Array(16),
    }
    joiner.state.locks.result = { kind: 'outcome', outcome }
    world.pass(2 * DATASTORE_JOIN_TIMEOUT_MS + 30_000)
    expect(planIn(joiner).plan.datastore.aborted).toContain(joiner.id)
    expect(planIn(joiner).plan.datastore.members).not.toContain(joiner.id)
  })

  /** Returns the etcd learners that this server's driver may remove under this plan. */
  function evictedBy(world: TestWorld, actor: Actor, changes: Partial<Plan>): readonly string[] {
    const certified = planIn(actor)
    const plan = { ...certified.plan, ...changes }
    const state = {
      ...actor.state,
      durable: { ...actor.state.durable, certified: { ...certified, plan } },
    }
    const nodeStep = { now: world.now, crypto: actor.keys.crypto, state, effects: [], dirty: false }
    const order = buildDistributionSpec(nodeStep)
    return order?.kind === 'etcd' ? order.evict : []
  }

  test('the etcd member left over from an aborted join is removed once its server leaves the cluster, unless another machine now has the same name', async () => {
    const { world, first, joiner } = await joining()
    world.until(() => planIn(first).plan.datastore.aborted.includes(joiner.id))
    const { plan } = planIn(first)
    const left = defined(plan.members.find(({ id }) => id === joiner.id))
    const replacement = defined(plan.members.find(({ id }) => id !== joiner.id && id !== first.id))
    const evicted = (replacementName: string): readonly string[] => {
      const members = plan.members
        .filter(({ id }) => id !== left.id)
        .map((member) => (member.id === replacement.id ? { ...member, name: replacementName } : member))
      const departed = [
        { ...plan.departed[0], id: left.id, name: left.name, address: left.address, why: 'removed' as const },
      ]
      return evictedBy(world, first, { act: null, members, departed: departed as never })
    }
    expect(evicted(replacement.name)).toEqual([left.name])
    expect(evicted(left.name)).toEqual([])
  })

  test('the etcd member left over from an aborted join is removed when another server starts joining, but not when the same server retries', async () => {
    const { world, first, joiner } = await joining()
    world.until(() => planIn(first).plan.datastore.aborted.includes(joiner.id))
    const { plan } = planIn(first)
    const lockOf = (node: NodeId): DisruptionLock => ({ kind: 'join', node, attempt: plan.acts + 1 })
    const name = plan.members.find(({ id }) => id === joiner.id)?.name
    const other = plan.members.find(({ id }) => id !== joiner.id && id !== first.id)
    expect(evictedBy(world, first, { act: lockOf(other?.id ?? first.id) })).toEqual([name])
    expect(evictedBy(world, first, { act: lockOf(joiner.id) })).toEqual([])
  })

  test('a server whose join timed out gets to retry before the other servers if it is already an etcd member', async () => {
    const { world, first, joiner } = await joining()
    const name = planIn(first).plan.members.find(({ id }) => id === joiner.id)?.name ?? ''
    const self = planIn(first).plan.members.find(({ id }) => id === first.id)?.name ?? ''
    reportHealthy(world, first, 'ds-1', {
      members: [
        { name: self, voter: true, healthy: true },
        { name, voter: true, healthy: false },
      ],
    })
    world.until(() => planIn(first).plan.datastore.aborted.includes(joiner.id))
    world.until(() => planIn(first).plan.act !== null)
    expect(planIn(first).plan.act?.node).toBe(joiner.id)
  })
})
