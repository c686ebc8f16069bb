import { describe, expect, test } from 'vitest'
import { commandLockError } from '../../../src/core/guarded-commands/queue.ts'
import { endRemoval } from '../../../src/core/plan/changes/membership.ts'
import { type NextPlanBuilder, nameOf, type Plan } from '../../../src/core/plan/plan.ts'
import { isDistributionHeldBack } from '../../../src/core/plan/rollback-restore.ts'
import { defined } from '../../defined.ts'
import { copyOf } from '../detached-node.ts'
import { type Actor, leaderOf, planIn, statusIn } from '../harness.ts'
import { orderOf } from '../k3s-harness.ts'
import {
  command,
  k3sSlotCluster,
  OLD,
  osIn,
  reconcileAllUntil,
  rolloutAfter,
  type SlotWorld,
  upgrade,
} from '../os-harness.ts'

const NEW = 'good-1'

const bootedBy = (world: SlotWorld, actor: Actor) => world.slots.get(actor)?.facts.booted.digest
const datastoreIn = (world: SlotWorld) => planIn(leaderOf(world)).plan.datastore
const serversIn = (world: SlotWorld): Actor[] =>
  world.actors.filter(({ id }) => planIn(leaderOf(world)).plan.voters.includes(id))

/** Each OS image contains its own Kubernetes version. */
const versionsIn = (world: SlotWorld) => (actor: Actor) => ({
  version: bootedBy(world, actor) === NEW ? 'v1.31.0+k3s1' : 'v1.30.0+k3s1',
})

const isOver = (world: SlotWorld): boolean => {
  const leads = world.actors.some(({ isOn, state }) => isOn && state.replication.leadership !== null)
  if (!leads) return false
  const { members, os, act } = planIn(leaderOf(world)).plan
  return (
    act === null &&
    members.every(({ id }) => os?.moved.includes(id)) &&
    datastoreIn(world).members.length === 3
  )
}

const rollBack = (world: SlotWorld, more: object = { restoreSnapshot: true }): string =>
  command(world, leaderOf(world), { verb: 'rollout', to: 'rollback', ...more })

/** All machines run a newer minor version, and one server has the snapshot from before the upgrade. */
async function upgraded(
  first: string | null = OLD,
  settings = {},
): Promise<{ world: SlotWorld; holder: Actor }> {
  const world = await k3sSlotCluster(5, null, first, settings)
  expect(upgrade(world, leaderOf(world), NEW, { snapshot: true })).toBe('ok')
  reconcileAllUntil(world, () => isOver(world), versionsIn(world))
  const holder = defined(world.actors.find(({ id }) => id === osIn(world)?.snapshot?.node))
  return { world, holder }
}

describe('an OS rollback with a datastore restore', () => {
  test.each([
    ['', OLD],
    [', even if the previous image’s digest is unknown', null],
  ])(
    'restores the pre-upgrade snapshot, and never runs the newer Kubernetes on the restored data%s',
    async (_, first) => {
      const { world, holder } = await upgraded(first)
      expect(rollBack(world, {})).toMatch(/may not be able to read the datastore/)
      const before = datastoreIn(world)
      world.boots.length = 0
      expect(rollBack(world)).toBe('ok')
      const served: string[] = []
      const reset: Actor[] = []
      const versions = versionsIn(world)
      reconcileAllUntil(
        world,
        () => isOver(world),
        (actor) => {
          const { role, action, source, epoch } = orderOf(actor)
          if (source !== null && !reset.includes(actor)) reset.push(actor)
          const wanted = epoch === before.epoch ? NEW : first
          if (role === 'server' && action !== 'stop' && bootedBy(world, actor) !== wanted)
            served.push(`${actor.name} ${action} ${epoch}`)
          return versions(actor)
        },
      )
      expect(served).toEqual([])
      expect(reset.map(({ name }) => name)).toEqual([holder.name])
      expect(world.boots[0]).toBe(holder)
      expect(world.boots).toHaveLength(5)
      for (const actor of world.actors) expect(bootedBy(world, actor)).toBe(first)
      expect(datastoreIn(world)).toMatchObject({ epoch: before.epoch + 1, made: before.made, remains: null })
      expect(datastoreIn(world).members[0]).toBe(holder.id)
      expect(statusIn(world, holder).problems).toEqual([])
    },
  )

  test('does not start the restore while a guarded command holds the disruption lock', async () => {
    const { world, holder } = await upgraded()
    const plan = () => planIn(leaderOf(world)).plan
    const run = { verb: 'act-run', node: holder.id, acceptDowntime: true } as const
    expect(rollBack(world)).toBe('ok')
    reconcileAllUntil(world, () => planIn(holder).plan.act?.kind === 'reboot', versionsIn(world))
    expect(command(world, leaderOf(world), { verb: 'rollout', to: 'pause' })).toBe('ok')
    reconcileAllUntil(world, () => plan().os?.moved.includes(holder.id) === true, versionsIn(world))

    // If the rollback were running, the restore would get the lock first.
    const running: Plan = { ...plan(), os: { ...(plan().os ?? expect.fail()), state: 'running' } }
    const leader = copyOf(leaderOf(world), world.now)
    expect(commandLockError(leader.step(), running, run, holder.id)?.message).toContain('about to restore')

    expect(command(world, holder, run)).toBe('ok')
    expect(command(world, leaderOf(world), { verb: 'rollout', to: 'resume' })).toBe('ok')
    world.pass(3_000)
    expect(plan()).toMatchObject({ act: { kind: 'run' }, os: { restore: { isBegun: false } } })
    world.dispatch(holder, { kind: 'errand.cancel', attempt: plan().acts })
    reconcileAllUntil(world, () => isOver(world), versionsIn(world))
    expect(plan().os?.restore?.isBegun).toBe(true)
  })

  test('restores the datastore only once if an operator repeats the rollback command', async () => {
    const { world } = await upgraded()
    const { epoch } = datastoreIn(world)
    for (let i = 0; i < 2; i++) {
      expect(rollBack(world)).toBe('ok')
      reconcileAllUntil(world, () => isOver(world), versionsIn(world))
      expect(datastoreIn(world).epoch).toBe(epoch + 1)
    }
  })

  test('does not stop Kubernetes on the servers again if an operator repeats the command for a finished rollback', async () => {
    const { world, holder } = await upgraded()
    const { plan: upgradedPlan } = planIn(leaderOf(world))
    const again = (plan: Plan): Plan => {
      const os = rolloutAfter(plan, 'rollback', {}, true)
      if (typeof os === 'string') throw new Error(os)
      expect(os.moved).toEqual([])
      return { ...plan, os }
    }
    const rollingBack = again(upgradedPlan)
    expect(isDistributionHeldBack(holder.state, rollingBack)).toBe(false)
    expect(rollBack(world)).toBe('ok')
    reconcileAllUntil(world, () => isOver(world), versionsIn(world))
    const { plan } = planIn(leaderOf(world))
    for (const { state } of serversIn(world)) expect(isDistributionHeldBack(state, again(plan))).toBe(false)
    // Until the restore, the first rolled-back server still stays out of the datastore.
    expect(isDistributionHeldBack(holder.state, again(rollingBack))).toBe(true)
  })

  test('can be aborted if the restore fails, and muster then rebuilds the datastore from another server’s data', async () => {
    const { world, holder } = await upgraded()
    const before = datastoreIn(world)
    expect(rollBack(world)).toBe('ok')
    const fails = (actor: Actor) => {
      const isFailing = orderOf(actor).source !== null
      return isFailing ? { healthy: false, ready: false, running: false } : versionsIn(world)(actor)
    }
    reconcileAllUntil(world, () => datastoreIn(world).remains !== null, fails)
    expect(upgrade(world, leaderOf(world), 'good-2')).toMatch(/is being restored from a snapshot/)
    let rounds = 0
    reconcileAllUntil(world, () => ++rounds > 60, fails)
    expect(planIn(leaderOf(world)).plan.act).toMatchObject({ kind: 'reset', node: holder.id })
    expect(command(world, leaderOf(world), { verb: 'rollout', to: 'abort' })).toBe('ok')
    reconcileAllUntil(world, () => datastoreIn(world).members.length === 3, versionsIn(world))
    const { members, epoch, made } = datastoreIn(world)
    expect({ epoch, made }).toEqual({ epoch: before.epoch + 2, made: before.made })
    expect(members[0]).not.toBe(holder.id)
    expect(osIn(world)).toMatchObject({ state: 'aborted', restore: null })
  })

  test('retries a stuck restore on the same server after an operator breaks the disruption lock', async () => {
    const { world, holder } = await upgraded()
    expect(rollBack(world)).toBe('ok')
    const act = () => planIn(leaderOf(world)).plan.act
    const fails = (actor: Actor) =>
      orderOf(actor).source === null
        ? versionsIn(world)(actor)
        : { healthy: false, ready: false, running: false }
    reconcileAllUntil(world, () => act()?.kind === 'reset', fails)
    const { attempt = 0 } = act() ?? {}
    expect(command(world, leaderOf(world), { verb: 'act-break', attempt })).toBe('ok')
    reconcileAllUntil(world, () => act() !== null, fails)
    expect(act()).toMatchObject({ kind: 'reset', node: holder.id })
    reconcileAllUntil(world, () => isOver(world), versionsIn(world))
  })

  test('cannot be aborted after the snapshot has been restored, as long as a server still runs the newer OS image', async () => {
    const { world, holder } = await upgraded()
    expect(rollBack(world)).toBe('ok')
    reconcileAllUntil(
      world,
      () => datastoreIn(world).members.includes(holder.id) && osIn(world)?.restore?.isBegun === true,
      versionsIn(world),
    )
    const lead = () => leaderOf(world)
    expect(command(world, lead(), { verb: 'rollout', to: 'pause' })).toBe('ok')
    reconcileAllUntil(world, () => planIn(lead()).plan.act === null, versionsIn(world))
    expect(command(world, lead(), { verb: 'rollout', to: 'abort' })).toMatch(
      /cannot use until they roll back/,
    )
    expect(upgrade(world, lead(), NEW)).toMatch(/cannot use until they roll back/)
    const left = serversIn(world).filter((actor) => bootedBy(world, actor) === NEW)
    expect(left.length).toBeGreaterThan(0)
    for (const actor of left) expect(orderOf(actor).action).toBe('stop')
    const problem = statusIn(world, holder).problems.find(({ code }) => code === 'os.datastore-returns')
    for (const { id } of left) expect(problem?.message).toContain(nameOf(planIn(lead()).plan, id))
    expect(command(world, lead(), { verb: 'rollout', to: 'resume' })).toBe('ok')
    reconcileAllUntil(world, () => isOver(world), versionsIn(world))
    for (const actor of world.actors) expect(bootedBy(world, actor)).toBe(OLD)
  })

  test('leaves a server "not ready" after the restore while the server still runs the newer OS image', async () => {
    const { world, holder } = await upgraded(OLD, { address: '192.0.2.9' })
    expect(rollBack(world)).toBe('ok')
    reconcileAllUntil(
      world,
      () => osIn(world)?.restore?.isBegun === true && datastoreIn(world).remains === null,
      versionsIn(world),
    )
    expect(command(world, leaderOf(world), { verb: 'rollout', to: 'pause' })).toBe('ok')
    reconcileAllUntil(world, () => planIn(leaderOf(world)).plan.act === null, versionsIn(world))
    const stopped = serversIn(world).find((actor) => bootedBy(world, actor) === NEW) ?? expect.fail()
    const [stoppedHealthyAt, holderHealthyAt] = [stopped, holder].map(
      ({ state }) => state.address.lastHealthyAt,
    )
    world.pass(10_000)
    expect(stopped.state.address.lastHealthyAt).toBe(stoppedHealthyAt)
    expect(holder.state.address.lastHealthyAt).toBeGreaterThan(holderHealthyAt ?? 0)
    expect(statusIn(world, stopped).self.stage).toBe('distributing')
    const { self, nodes } = statusIn(world, holder)
    expect([self.stage, nodes.find(({ id }) => id === stopped.id)?.stage]).toEqual(['ready', 'distributing'])
  })

  test('is refused if a server has no previous image', async () => {
    const { world, holder } = await upgraded()
    const stuck = defined(serversIn(world).find((actor) => actor !== holder))
    const slot = defined(world.slots.get(stuck))
    world.dispatch(stuck, { kind: 'os', observed: { ...slot.facts, isReversible: false } })
    world.pass(5_000)
    expect(rollBack(world)).toMatch(
      /^cannot restore the snapshot: the server host-\d has no previous image to roll back to, so it could not rejoin/,
    )
  })

  test('is refused if the snapshot is missing or unreadable, or its server is unreachable', async () => {
    const { world, holder } = await upgraded()
    const others = serversIn(world).filter((actor) => actor !== holder)
    world.switchOff(holder)
    reconcileAllUntil(
      world,
      () => others.some(({ state }) => state.replication.leadership !== null),
      versionsIn(world),
    )
    world.pass(10_000)
    expect(rollBack(world)).toMatch(/has the snapshot that the rollback must restore, but is unreachable/)
    world.switchOn(holder)
    reconcileAllUntil(world, () => isOver(world) && holder.state.distribution.ready, versionsIn(world))
    const { os } = planIn(leaderOf(world)).plan
    if (os?.snapshot == null) throw new Error('no snapshot')
    const { plan } = planIn(leaderOf(world))
    expect(rolloutAfter({ ...plan, agentGeneration: 7 }, 'rollback', {}, true)).toMatch(/rotated since/)
    expect(rolloutAfter({ ...plan, os: { ...os, snapshot: null } }, 'rollback', {}, true)).toMatch(
      /no snapshot/,
    )
    expect(rolloutAfter(plan, 'rollback', {}, true)).toMatchObject({
      restore: { node: holder.id, isBegun: false },
    })
  })
  test.for(['removed', 'demoted'] as const)(
    'is aborted if the server with the snapshot is %s before any machine has rolled back',
    async (why) => {
      const { world, holder } = await upgraded()
      const { plan } = planIn(leaderOf(world))
      const os = rolloutAfter(plan, 'rollback', {}, true)
      if (typeof os === 'string') throw new Error(os)
      const act = { kind: 'remove', node: holder.id, attempt: 99, why, successor: null } as const
      const next: NextPlanBuilder = (changes) => ({ ...plan, ...changes })
      const datastore = { ...plan.datastore, members: [] }
      expect(endRemoval({ ...plan, os, act, datastore }, holder.id, 99, next)?.os).toMatchObject({
        state: 'aborted',
        reason: expect.stringMatching(/^host-\d has the snapshot/),
        restore: null,
      })
    },
  )
})
