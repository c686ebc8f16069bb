import { describe, expect, test } from 'vitest'
import { millis } from '../../../src/core/base/ids.ts'
import {
  PERMIT_RETRY_INTERVAL_MS,
  PERMIT_ROUND_TIMEOUT_MS,
  REBOOT_PERMIT_TTL_MS,
} from '../../../src/core/base/timing.ts'
import type { ObservedDistributionState } from '../../../src/core/plan/specs.ts'
import type { MessageOf } from '../../../src/core/protocol.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, createWorld, logged, patchPlan, planIn, sent, type TestWorld } from '../harness.ts'
import { agentsOf, factsOf, running, serversOf } from '../k3s-harness.ts'
import { osOrderOf, upgrading } from '../os-harness.ts'

/** One server holds the lock to initialise the datastore. Permits are dropped unless the test delivers them. */
async function awaitingPermits(
  count = 3,
): Promise<{ world: TestWorld; holder: Actor; voters: readonly [Actor, Actor] }> {
  const world = await createWorld({
    count,
    cluster: { distribution: 'etcd', servers: count === 5 ? 5 : 3 },
    off: () => true,
  })
  world.drop = (_from, _to, message) => message.kind === 'permit' || message.kind === 'permit.ask'
  for (const actor of world.actors) world.switchOn(actor)
  world.until(() => world.actors.every((actor) => (actor.state.durable.certified?.plan.act ?? null) !== null))
  const holder = defined(world.actors.find(({ id, state }) => state.durable.certified?.plan.act?.node === id))
  const [first, second] = atLeast(
    2,
    world.actors.filter((actor) => actor !== holder),
  )
  world.until(() => sent(holder, 'permit.ask').length > 0)
  return { world, holder, voters: [first, second] }
}

const requestOf = (holder: Actor): MessageOf<'permit.ask'> => defined(sent(holder, 'permit.ask').at(-1))
const permitBy = (
  world: TestWorld,
  voter: Actor,
  holder: Actor,
  ask = requestOf(holder),
): MessageOf<'permit'> | undefined => {
  const count = sent(voter, 'permit').length
  world.receive(voter, holder.id, ask)
  return sent(voter, 'permit')[count]
}
const actionOf = (holder: Actor): string => (holder.order?.kind === 'etcd' ? holder.order.action : 'none')

describe('a server that holds the disruption lock and needs the other servers’ permission to act', () => {
  test('does not start its operation before a majority has given permission', async () => {
    const { world, holder, voters } = await awaitingPermits()
    expect(actionOf(holder)).toBe('stop')
    const permit = defined(permitBy(world, voters[0], holder))
    world.receive(holder, voters[0].id, permit)
    expect(actionOf(holder)).toBe('initialise')
  })

  test('ignores a permission that has the wrong lock number, nonce, signature or sender', async () => {
    const { world, holder, voters } = await awaitingPermits()
    const [voter, other] = voters
    const permit = defined(permitBy(world, voter, holder))
    world.receive(holder, other.id, permit)
    world.receive(holder, voter.id, { ...permit, attempt: permit.attempt + 1 })
    world.receive(holder, voter.id, { ...permit, nonce: 'another.1' })
    world.receive(holder, voter.id, { ...permit, signature: holder.keys.crypto.sign(new Uint8Array(1)) })
    world.receive(holder, 'stranger' as Actor['id'], permit)
    expect(actionOf(holder)).toBe('stop')
    expect(logged(holder, 'act.permitted')).toEqual([])
    world.receive(holder, voter.id, permit)
    expect(actionOf(holder)).toBe('initialise')
  })

  test('counts permissions towards a majority only if they all answer the same request', async () => {
    const { world, holder, voters } = await awaitingPermits(5)
    const [first, second] = voters
    const early = defined(permitBy(world, first, holder))
    world.receive(holder, first.id, early)
    world.pass(PERMIT_ROUND_TIMEOUT_MS + 1_000)
    const late = defined(permitBy(world, second, holder))
    expect(late.nonce).not.toBe(early.nonce)
    world.receive(holder, second.id, late)
    world.receive(holder, first.id, early)
    expect(actionOf(holder)).toBe('stop')
    const again = defined(permitBy(world, first, holder))
    world.receive(holder, first.id, again)
    expect(actionOf(holder)).toBe('initialise')
  })

  test('ignores a permission that has expired while the daemon was suspended', async () => {
    const { world, holder, voters } = await awaitingPermits()
    const permit = defined(permitBy(world, voters[0], holder))
    world.now = millis(world.now + 60_000)
    world.receive(holder, voters[0].id, permit)
    expect(actionOf(holder)).toBe('stop')
  })

  test('ignores a permission that was issued before the lock holder restarted', async () => {
    const { world, holder, voters } = await awaitingPermits()
    const permit = defined(permitBy(world, voters[0], holder))
    world.switchOff(holder)
    world.pass(100)
    world.switchOn(holder)
    holder.order = null
    world.receive(holder, voters[0].id, permit)
    expect(actionOf(holder)).not.toBe('initialise')
    expect(logged(holder, 'act.permitted')).toEqual([])
  })

  test('requests permission again if the lock is reissued under a new lock number', async () => {
    const { world, holder, voters } = await awaitingPermits()
    const [voter] = voters
    const { act } = planIn(holder).plan
    if (act?.kind !== 'initialise') throw new Error('another lock')
    for (const actor of [holder, voter]) patchPlan(actor, { act: { ...act, attempt: act.attempt + 1 } })
    world.pass(PERMIT_RETRY_INTERVAL_MS)
    const permit = defined(permitBy(world, voter, holder))
    world.receive(holder, voter.id, permit)
    expect(actionOf(holder)).toBe('initialise')
  })

  test('reports a successful initialisation only once its etcd member is a healthy voter whose data belongs to this cluster', async () => {
    const { world, holder, voters } = await awaitingPermits()
    const permit = defined(permitBy(world, voters[0], holder))
    world.receive(holder, voters[0].id, permit)
    const { plan } = planIn(holder)
    const facts = {
      version: '3.5',
      dataPresent: true,
      dataBegun: true,
      dataEpoch: plan.datastore.epoch,
      dataGenesis: plan.era,
      running: true,
      healthy: true,
      voter: true,
      ready: true,
      clusterId: 'ds-1',
      members: [],
      nodes: [],
      revision: null,
      prepared: null,
      snapshot: null,
      logIndex: null,
      problems: [],
    }
    const tell = (changes: Partial<typeof facts>): void =>
      world.dispatch(holder, { kind: 'distribution', observed: { ...facts, ...changes } })
    for (const changes of [
      { healthy: false },
      { voter: false },
      { dataEpoch: plan.datastore.epoch + 1 },
      { dataGenesis: planIn(holder).base },
    ]) {
      tell(changes)
      world.pass(2_000)
      expect(logged(holder, 'act.done')).toEqual([])
    }
    tell({})
    world.drop = () => false
    world.until(() => planIn(holder).plan.datastore.clusterId === 'ds-1')
    expect(planIn(holder).plan.act?.node).not.toBe(holder.id)
    expect(actionOf(holder)).toBe('run')
  })
})

describe('a server that is asked to permit a disruptive operation', () => {
  test('gives permission only if the plan shows that the requester holds the disruption lock for the operation', async () => {
    const { world, holder, voters } = await awaitingPermits()
    const [voter, other] = voters
    const ask = requestOf(holder)
    expect(permitBy(world, voter, holder, { ...ask, attempt: ask.attempt + 1 })).toBeUndefined()
    expect(permitBy(world, voter, holder, { ...ask, act: 'join' })).toBeUndefined()
    expect(permitBy(world, voter, holder, { ...ask, era: planIn(holder).base })).toBeUndefined()
    expect(permitBy(world, voter, other, ask)).toBeUndefined()
    expect(permitBy(world, voter, holder, ask)).toBeDefined()
  })

  test('refuses if it has already voted to release the requester’s disruption lock', async () => {
    const { world, holder, voters } = await awaitingPermits()
    const [voter] = voters
    const { certified } = voter.state.durable
    if (certified === null) throw new Error('no plan')
    voter.state.durable = {
      ...voter.state.durable,
      voting: {
        ...voter.state.durable.voting,
        accepted: {
          term: certified.term,
          index: certified.index + 1,
          base: certified.base,
          plan: { ...certified.plan, act: null },
          causes: [],
        },
      },
    }
    expect(permitBy(world, voter, holder)).toBeUndefined()
  })

  test('permits a reboot that would break the quorum only if the operator has accepted downtime', async () => {
    const world = await running({ count: 4, cluster: { servers: 3 } })
    const [holder, voter, third] = atLeast(3, serversOf(world))
    const [agent] = atLeast(1, agentsOf(world))
    world.drop = () => true
    const permits = ({ id: node }: Actor, acceptDowntime = false): boolean => {
      const before = sent(voter, 'permit').length
      patchPlan(voter, { act: { kind: 'run', node, attempt: 90, acceptDowntime } })
      const { era } = planIn(voter).plan
      world.receive(voter, node, { kind: 'permit.ask', era, act: 'run', attempt: 90, nonce: 'n' })
      return sent(voter, 'permit').length > before
    }
    const observe = (changes: Partial<ObservedDistributionState>): void =>
      world.dispatch(voter, { kind: 'distribution', observed: factsOf(world, voter, changes) })
    const members = [holder, voter, third].map(({ claim: { name } }) => ({
      name,
      voter: true,
      healthy: true,
    }))
    observe({ members })
    expect([holder, third, agent].map((actor) => permits(actor))).toEqual([true, true, true])
    const thirdUnhealthy = members.map((member) => ({ ...member, healthy: member.name !== third.claim.name }))
    for (const unhealthy of [{ members: thirdUnhealthy }, { members, healthy: false }]) {
      observe(unhealthy)
      expect(permits(holder)).toBe(false)
      expect(permits(holder, true)).toBe(true)
      expect(permits(agent)).toBe(true)
    }
  })

  test('gives no permission while it is in the blocked state, for example as a cloned machine', async () => {
    const { world, holder, voters } = await awaitingPermits()
    voters[0].state.blocked = { code: 'node.cloned', message: '', hint: '' }
    expect(permitBy(world, voters[0], holder)).toBeUndefined()
  })
})

test('if a server’s reboot in an OS rollout does not happen in time, the server tries again only with renewed permission from the other servers', async () => {
  const world = await upgrading({ count: 3 })
  for (const actor of world.actors) world.ignoresReboot.add(actor)
  const orderedToReboot = () => world.actors.find((actor) => osOrderOf(actor)?.step.kind === 'reboot')
  world.reconcileUntil(() => orderedToReboot() !== undefined)
  const stuck = orderedToReboot()
  world.drop = (from, to) => from === stuck || to === stuck
  world.pass(REBOOT_PERMIT_TTL_MS + 5_000)
  expect(orderedToReboot()).toBeUndefined()
  world.drop = () => false
  world.pass(10_000)
  expect(orderedToReboot()).toBe(stuck)
})
