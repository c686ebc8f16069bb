import { describe, expect, test } from 'vitest'
import {
  DECLINE_LOCK_AFTER_MS,
  OS_ROLLOUT_STEP_TIMEOUT_MS,
  UPGRADE_ERROR_GRACE_MS,
} from '../../../src/core/base/timing.ts'
import { DEFAULT_ROLLOUT_POLICY, type RolloutPolicy } from '../../../src/core/plan/os.ts'
import { STALL_LIMIT_MS } from '../../../src/core/rollouts/stall.ts'
import { atLeast, defined } from '../../defined.ts'
import { type Actor, followersOf, leaderOf, planIn, statusIn } from '../harness.ts'
import { orderOf } from '../k3s-harness.ts'
import {
  agentsIn,
  answerTo,
  bootedBy,
  command,
  isOver,
  k3sSlotCluster,
  osIn,
  osOrderOf,
  powerOn,
  reconcileAllUntil,
  reportSlots,
  type SlotWorld,
  serversIn,
  slotCluster,
  target,
  upgrade,
  upgrading,
} from '../os-harness.ts'

describe('OS upgrades in a five-machine cluster:', () => {
  test('the servers upgrade one at a time with the leader last, followed by the agents', async () => {
    const world = await slotCluster({ count: 5 })
    const first = leaderOf(world)
    expect(upgrade(world, first, 'good-1')).toBe('ok')
    world.reconcileUntil(() => isOver(world))
    for (const actor of world.actors) expect(bootedBy(world, actor)).toBe('good-1')
    const servers = serversIn(world)
    const names = world.boots.map(({ name }) => name)
    expect(names.slice(0, 3).sort()).toEqual(servers.map(({ name }) => name).sort())
    expect(names[2]).toBe(first.name)
    expect(world.boots).toHaveLength(5)
    expect(statusIn(world, world.actor(0)).rollout).toMatchObject({
      kind: 'os',
      state: 'done',
      target: 'good-1',
    })
    world.pass(15_000)
    expect(statusIn(world, world.actor(4)).nodes.map(({ os }) => os.digest)).toEqual(Array(5).fill('good-1'))
  })

  test('a machine is not rebooted if it already runs the target image', async () => {
    const world = await slotCluster({ count: 5 })
    const [agent] = atLeast(1, agentsIn(world))
    reportSlots(world, agent, { booted: { slot: 'active', digest: 'good-1', version: 'good-1' } })
    world.pass(5_000)
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => isOver(world))
    expect(world.boots).toHaveLength(4)
    expect(world.boots).not.toContain(agent)
  })

  test('a machine reports a disk error as the problem os.not-staged, even before an upgrade is requested', async () => {
    const world = await slotCluster({ count: 5 })
    const actor = world.actor(0)
    const slot = defined(world.slots.get(actor))
    world.dispatch(actor, { kind: 'os', observed: { ...slot.facts, problem: 'the disk is not there' } })
    const { problems } = statusIn(world, actor)
    expect(problems).toMatchObject([{ code: 'os.not-staged', message: 'the disk is not there' }])
  })

  test('the status shows each machine’s current upgrade step or reason for waiting', async () => {
    const world = await upgrading({ count: 5 })
    const agent = defined(agentsIn(world)[0])
    const waits = new Set<string>()
    world.reconcileUntil(() => {
      for (const { name, detail } of statusIn(world, agent).rollout?.nodes ?? [])
        if (detail !== null) waits.add(detail.replace(/host-\d/g, 'X').replace(name, 'X'))
      return isOver(world)
    })
    world.pass(15_000)
    expect([...waits].sort()).toEqual([
      'good-1 is on trial, ready: it has to stay healthy, or falls back 10 min after its boot',
      'has not reported which image it runs; if this persists, check the machine’s log',
      'has the image, and waits for X',
      'has the image, and waits for X (reboot)',
      'has the image, and waits for the servers',
      'is back, but has not reported which image it runs',
      'is being drained, then reboots',
      'is down: it is rebooting, or does not come up',
      'is preparing the image',
      'is unreachable, and follows once it is back',
      'runs good-1, ready',
    ])
    expect(statusIn(world, agent).rollout?.nodes.map(({ detail }) => detail)).toEqual(Array(5).fill(null))
  })

  test('the rollout halts and shows the reason as soon as one machine falls back to its previous image', async () => {
    const world = await slotCluster({ count: 5 })
    world.bad.set('panics-1', 'it died')
    upgrade(world, leaderOf(world), 'panics-1')
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    expect(world.boots).toHaveLength(1)
    const { act, os } = planIn(leaderOf(world)).plan
    expect(act).toBeNull()
    expect(os?.failed).toHaveLength(1)
    expect(os?.reason).toMatch(/it died/)
    const shown = statusIn(world, leaderOf(world)).rollout?.nodes ?? []
    expect(shown.flatMap(({ state, detail }) => (state === 'failed' ? detail : []))).toEqual(['it died'])
    world.pass(120_000)
    world.reconcile()
    expect(world.boots).toHaveLength(1)
    const { problems, rollout } = statusIn(world, world.actor(0))
    expect(problems.map(({ code }) => code)).toContain('os.halted')
    expect(rollout?.nodes.filter(({ state }) => state === 'failed')).toHaveLength(1)
  })

  test('a failed drain halts the rollout before any reboot, and the reason names the pod that could not be evicted', async () => {
    const world = await slotCluster({ count: 5 })
    for (const actor of world.actors)
      world.undrainable.set(actor, 'did not go down: default/web did not leave')
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    expect(world.boots).toHaveLength(0)
    const { act, os } = planIn(leaderOf(world)).plan
    expect(act).toBeNull()
    expect(os?.reason).toMatch(/default\/web did not leave/)
    const [server] = os?.failed ?? []
    expect(serversIn(world).map(({ id }) => id)).toContain(server?.node)
    world.undrainable.clear()
    expect(command(world, leaderOf(world), { verb: 'rollout', to: 'resume' })).toBe('ok')
    world.reconcileUntil(() => isOver(world))
    expect(world.boots).toHaveLength(5)
  })

  test('a machine returns to its previous image if a health check still fails when the trial boot times out', async () => {
    const world = await slotCluster({ count: 5 })
    upgrade(world, leaderOf(world), 'sick-1', { healthDeadlineMs: 60_000 })
    world.reconcileUntil(() => world.boots.length === 1)
    const unhealthy = defined(world.boots[0])
    const facts = defined(world.slots.get(unhealthy)?.facts)
    world.dispatch(unhealthy, { kind: 'os', observed: { ...facts, failedCheck: 'a check fails' } })
    world.pass(40_000)
    expect(osOrderOf(unhealthy)?.step).toEqual({ kind: 'wait' })
    world.pass(30_000)
    expect(osOrderOf(unhealthy)?.step).toMatchObject({
      kind: 'rollback',
      reason: expect.stringMatching(/check/),
    })
    const slot = world.slots.get(unhealthy)
    if (slot !== undefined) slot.facts = { ...slot.facts, failedCheck: null }
    world.reconcileUntil(() => osIn(world)?.state === 'halted')
    expect(bootedBy(world, unhealthy)).toBe('good-0')
    expect(planIn(leaderOf(world)).plan.act).toBeNull()
  })

  test('a rollout with one canary upgrades one agent and then pauses until an operator runs `muster rollout resume`', async () => {
    const world = await upgrading({ count: 5 }, { canary: 1 })
    world.reconcileUntil(() => osIn(world)?.state === 'paused')
    expect(agentsIn(world).map(({ name }) => name)).toContain(world.boots[0]?.name)
    world.pass(60_000)
    world.reconcile()
    expect(world.boots).toHaveLength(1)
    expect(command(world, leaderOf(world), { verb: 'rollout', to: 'resume' })).toBe('ok')
    world.reconcileUntil(() => isOver(world))
    expect(world.boots).toHaveLength(5)
  })

  test('an agent is chosen as the canary even if the servers stage the image first', async () => {
    const world = await upgrading({ count: 5 }, { canary: 1 })
    for (const server of serversIn(world)) {
      const slot = world.slots.get(server)
      if (slot !== undefined) world.dispatch(server, { kind: 'os', observed: { ...slot.facts, staged: 1 } })
    }
    world.pass(30_000)
    expect(planIn(leaderOf(world)).plan.act).toBeNull()
    const shown = statusIn(world, leaderOf(world)).rollout?.nodes.filter(({ role }) => role === 'server')
    expect(new Set(shown?.map(({ detail }) => detail))).toEqual(
      new Set(['has the image, and waits for an agent to go first']),
    )
    world.reconcileUntil(() => osIn(world)?.state === 'paused')
    expect(agentsIn(world)).toContain(world.boots[0])
  })

  test('no further server reboots after the leader crashes, until the crashed machine is back', async () => {
    const world = await upgrading({ count: 5 })
    world.reconcileUntil(() => world.boots.length === 1)
    const dead = leaderOf(world)
    expect(planIn(dead).plan.act).not.toBeNull()
    world.switchOff(dead)
    world.until(() => world.actors.some((actor) => actor.isOn && actor.state.replication.leadership !== null))
    const [server] = world.boots
    world.reconcileUntil(() => osIn(world)?.moved.includes(server?.id ?? dead.id) === true)
    for (let i = 0; i < 60; i++) {
      world.reconcile()
      world.pass(1_000)
    }
    // While one of three servers is off, muster must not reboot another.
    expect(world.boots.filter((actor) => serversIn(world).includes(actor)).map(({ name }) => name)).toEqual([
      server?.name,
    ])
    powerOn(world, dead)
    world.reconcileUntil(() => isOver(world))
  })

  test('a server releases the disruption lock and upgrades later if the other servers do not permit its reboot in time', async () => {
    const world = await slotCluster({ count: 5 })
    world.drop = (_from, _to, message) => message.kind === 'permit'
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => planIn(leaderOf(world)).plan.act !== null)
    const { act } = planIn(leaderOf(world)).plan
    world.pass(DECLINE_LOCK_AFTER_MS - 5_000)
    expect(planIn(leaderOf(world)).plan.act).toEqual(act)
    world.reconcileUntil(() => planIn(leaderOf(world)).plan.act?.attempt !== act?.attempt)
    expect(planIn(leaderOf(world)).plan.history.map(({ cause }) => cause)).toContain('declined')
    expect(world.boots).toHaveLength(0)
    expect(osIn(world)?.state).toBe('running')
    world.drop = () => false
    world.reconcileUntil(() => isOver(world))
    expect(world.boots).toHaveLength(5)
  })

  test('a server does not reboot once it has asked to release the disruption lock, even if its daemon restarts', async () => {
    const world = await slotCluster({ count: 5 })
    const holdsLock = ({ id }: Actor): boolean => planIn(leaderOf(world)).plan.act?.node === id
    world.drop = (from, _to, message) =>
      message.kind === 'permit' || (holdsLock(from) && message.kind === 'beat')
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => world.actors.some(holdsLock))
    const holder = defined(world.actors.find(holdsLock))
    const { attempt } = planIn(holder).plan.act ?? {}
    world.until(() => holder.disk?.declined?.attempt === attempt)
    world.switchOff(holder)
    world.drop = (from, _to, message) => holdsLock(from) && message.kind === 'beat'
    powerOn(world, holder)
    const before = holder.outbox.length
    world.pass(DECLINE_LOCK_AFTER_MS)
    world.reconcile()
    expect(world.boots).toHaveLength(0)
    expect(holder.outbox.slice(before).map(({ message }) => message.kind)).not.toContain('permit.ask')
    world.drop = () => false
    world.reconcileUntil(() => isOver(world))
  })

  test('a powered-off agent is upgraded after being powered on again', async () => {
    const world = await slotCluster({ count: 5 })
    const [, late] = atLeast(2, agentsIn(world))
    world.switchOff(late)
    upgrade(world, leaderOf(world), 'good-1')
    world.reconcileUntil(() => osIn(world)?.moved.length === 4)
    powerOn(world, late)
    world.reconcileUntil(() => isOver(world))
    expect(bootedBy(world, late)).toBe('good-1')
  })

  test('the rollout skips a machine that has no A/B slots, but waits for a machine that has not yet reported its slots', async () => {
    const world = await slotCluster({ count: 5 })
    const [without, agent] = atLeast(2, agentsIn(world))
    world.dispatch(without, { kind: 'os', observed: null })
    upgrade(world, leaderOf(world), 'good-1')
    const rollout = () => statusIn(world, agent).rollout
    world.reconcileUntil(() => osIn(world)?.moved.length === 4)
    world.until(() => rollout()?.state === 'done')
    const skipped = { state: 'skipped', detail: 'has no A/B slots that muster knows: it stays as it is' }
    expect(rollout()?.nodes.filter(({ state }) => state !== 'done')).toEqual([
      expect.objectContaining(skipped),
    ])
    for (const actor of world.actors) {
      expect(statusIn(world, actor).rollout?.state).toBe('done')
      expect(statusIn(world, actor).waitingFor).toEqual([])
    }

    // A new leader keeps skipping the machine while it is off, but not once it has restarted, perhaps with slots.
    const former = leaderOf(world)
    world.switchOff(without)
    world.switchOff(former)
    world.until(() => world.actors.some(({ isOn, state }) => isOn && state.replication.leadership !== null))
    world.pass(STALL_LIMIT_MS + 60_000)
    expect(statusIn(world, agent).problems.map(({ code }) => code)).not.toContain('os.stalled')
    expect(rollout()?.state).toBe('done')
    world.switchOn(without)
    world.pass(15_000)
    const waiting = rollout()?.nodes.find(({ state }) => state !== 'done')
    expect(waiting).toMatchObject({
      state: 'waiting',
      detail: expect.stringMatching(/has not reported which/),
    })
    world.dispatch(without, { kind: 'os', observed: null })
    world.until(() => rollout()?.state === 'done')
  })

  test('all machines are told to stage the new image before any server gets the disruption lock', async () => {
    const world = await upgrading({ count: 5 })
    const first = defined(world.actors[0])
    for (const actor of world.actors) expect(osOrderOf(actor)?.step).toEqual({ kind: 'stage' })
    expect(planIn(first).plan.act).toBeNull()
  })

  test('the rollout halts if the upgrading server goes down, and the disruption lock stays held until an operator runs `muster lock break`', async () => {
    const world = await upgrading({ count: 5 })
    world.reconcileUntil(() => planIn(leaderOf(world)).plan.act !== null)
    const { act } = planIn(leaderOf(world)).plan
    const holder = world.actors.find(({ id }) => id === act?.node)
    if (holder === undefined || act === null) throw new Error('no holder')
    world.switchOff(holder)
    world.pass(OS_ROLLOUT_STEP_TIMEOUT_MS + DEFAULT_ROLLOUT_POLICY.healthDeadlineMs + 60_000)
    expect(osIn(world)?.state).toBe('halted')
    expect(planIn(leaderOf(world)).plan.act).toEqual(act)
    expect(command(world, leaderOf(world), { verb: 'act-break', attempt: act.attempt })).toBe('ok')
    expect(planIn(leaderOf(world)).plan.act).toBeNull()
    expect(osIn(world)?.state).toBe('halted')
  })

  test.for(['server', 'agent'] as const)(
    'the rollout halts and shows the error if the upgrading %s cannot set up its trial boot',
    async (role) => {
      const world = await slotCluster({ count: 5 })
      const reason = 'the trial cannot be armed: no room for grubenv'
      const failing = (role === 'server' ? serversIn : agentsIn)(world)
      for (const actor of failing) world.failing.set(actor, reason)
      upgrade(world, leaderOf(world), 'good-1')
      const details = () =>
        statusIn(world, world.actor(0)).rollout?.nodes.flatMap(({ state, detail }) =>
          state === 'changing' ? [detail] : [],
        )
      world.reconcileUntil(() => details()?.includes(reason) === true)
      const before = planIn(leaderOf(world)).plan
      expect(before.os?.state).toBe('running')
      const reportedAt = world.now
      world.reconcileUntil(() => osIn(world)?.state === 'halted')
      expect(world.now - reportedAt).toBeLessThan(2 * UPGRADE_ERROR_GRACE_MS)
      const { act, os } = planIn(leaderOf(world)).plan
      expect(os?.reason).toMatch(/^host-\d: the trial cannot be armed: no room for grubenv$/)
      expect(act).toEqual(before.act)
      expect(act?.kind).toBe(role === 'server' ? 'reboot' : undefined)
      expect(os?.under).toEqual(before.os?.under)
      expect(world.boots.filter((actor) => failing.includes(actor))).toEqual([])
      expect(details()).toEqual([reason])

      world.failing.clear()
      expect(command(world, leaderOf(world), { verb: 'rollout', to: 'resume' })).toBe('ok')
      world.reconcileUntil(() => isOver(world))
      expect(world.boots).toHaveLength(5)
    },
  )

  test('the rollout halts before any reboot if a machine cannot stage the image', async () => {
    const world = await slotCluster({ count: 5 })
    upgrade(world, leaderOf(world), 'missing-1')
    const [, other] = atLeast(2, world.actors)
    const facts = defined(world.slots.get(other)?.facts)
    world.dispatch(other, { kind: 'os', observed: { ...facts, problem: 'no room' } })
    world.pass(90_000)
    expect(osIn(world)).toMatchObject({ state: 'halted', reason: expect.stringMatching(/no room/) })
    expect(world.boots).toHaveLength(0)
  })
})

describe('a dry run of an operator’s command on the leader', () => {
  const dryRun = (world: SlotWorld, policy: Partial<RolloutPolicy> = {}) => {
    const { index } = planIn(leaderOf(world))
    const wanted = { target: target('good-1'), policy: { ...DEFAULT_ROLLOUT_POLICY, ...policy } }
    const [server] = followersOf(world)
    const answer = answerTo(world, server ?? leaderOf(world), { verb: 'upgrade', ...wanted, dryRun: true })
    // A dry run does not change the plan.
    expect(planIn(leaderOf(world)).index).toBe(index)
    return answer
  }

  test('reports the unhealthy servers that would delay an OS upgrade, and the number of machines without A/B slots', async () => {
    const world = await slotCluster({ count: 5 })
    expect(dryRun(world)).toMatchObject({ ok: true, message: 'nothing stands in the way of the upgrade' })
    const agent = defined(agentsIn(world)[0])
    world.dispatch(agent, { kind: 'os', observed: null })
    const [, server] = atLeast(2, followersOf(world))
    world.switchOff(server)
    world.pass(15_000)
    const name = server.claim.name
    const slotless = '1 of 5 machines has no A/B slots, and will not be upgraded'
    expect(dryRun(world).message).toBe(
      `${slotless}; no server reboots until the following are healthy: ${name}`,
    )
    expect(dryRun(world, { acceptDowntime: true }).message).toBe(slotless)
  })

  test('validates a settings change without applying it', async () => {
    const world = await slotCluster({ count: 5 })
    const { index } = planIn(leaderOf(world))
    const change = (maxNodes: number, more = {}) =>
      answerTo(world, leaderOf(world), {
        verb: 'config',
        settings: { maxNodes },
        acceptDowntime: false,
        ...more,
      })
    expect(change(9, { dryRun: true }).ok).toBe(true)
    const { ok, message } = change(2, { dryRun: true })
    expect(planIn(leaderOf(world)).index).toBe(index)
    expect([ok, message]).toEqual([false, change(2).message])
  })

  test('refuses an OS upgrade that cannot start, such as one that overlaps a running upgrade', async () => {
    const one = await slotCluster({ count: 1 })
    expect(dryRun(one)).toMatchObject({ ok: false, message: expect.stringMatching(/accept the downtime/) })
    expect(dryRun(one, { acceptDowntime: true }).ok).toBe(true)
    const world = await slotCluster({ count: 5 })
    expect(dryRun(world, { snapshot: true }).message).toMatch(/cannot take a snapshot/)
    upgrade(world, leaderOf(world), 'good-2')
    world.reconcileUntil(() => planIn(leaderOf(world)).plan.act !== null)
    expect(dryRun(world)).toMatchObject({
      ok: false,
      message: expect.stringMatching(/changing to another image/),
    })
  })
})

describe('the datastore snapshot before an OS upgrade', () => {
  test('is taken once, if requested, before the first server is drained', async () => {
    const world = await k3sSlotCluster(3)
    expect(upgrade(world, leaderOf(world), 'good-1', { snapshot: true })).toBe('ok')
    const without = () => ({ snapshot: null })
    reconcileAllUntil(world, () => planIn(leaderOf(world)).plan.act?.kind === 'reboot', without)
    const holder = defined(world.actors.find(({ id }) => id === planIn(leaderOf(world)).plan.act?.node))
    let rounds = 0
    reconcileAllUntil(world, () => ++rounds > 120, without)
    expect(world.boots).toHaveLength(0)
    expect(osOrderOf(holder)?.step).toEqual({ kind: 'wait' })
    const name = osIn(world)?.snapshot?.name ?? ''
    expect(name).toMatch(/^muster-os-1-/)
    expect(orderOf(holder).snapshot).toBe(name)
    reconcileAllUntil(
      world,
      () => isOver(world),
      (actor) => ({ snapshot: actor === holder ? name : null }),
    )
    expect(world.boots).toHaveLength(3)
    expect(world.boots[0]).toBe(holder)
    expect(osIn(world)?.snapshot).toMatchObject({ name, node: holder.id })
    expect(command(world, leaderOf(world), { verb: 'rollout', to: 'rollback' })).toBe('ok')
    expect(osIn(world)).toMatchObject({ number: 2, snapshot: { name, node: holder.id } })
  })

  test('is not awaited by a rollback, even if the plan has not recorded it', async () => {
    const world = await k3sSlotCluster(3)
    upgrade(world, leaderOf(world), 'good-1', { snapshot: true })
    reconcileAllUntil(world, () => world.boots.length === 1)
    const lock = defined(planIn(leaderOf(world)).plan.act)
    expect(command(world, leaderOf(world), { verb: 'act-break', attempt: lock.attempt })).toBe('ok')
    expect(osIn(world)?.snapshot?.node).toBeNull()

    expect(command(world, leaderOf(world), { verb: 'rollout', to: 'rollback' })).toBe('ok')
    reconcileAllUntil(
      world,
      () => isOver(world),
      () => ({ snapshot: null }),
    )
    for (const actor of world.actors) expect(bootedBy(world, actor)).toBe('good-0')
  })

  test('is named in the status hint when the upgrade halts because a machine fell back to its previous image', async () => {
    const world = await k3sSlotCluster(3)
    world.bad.set('panics-1', 'it died')
    upgrade(world, leaderOf(world), 'panics-1', { snapshot: true })
    reconcileAllUntil(world, () => osIn(world)?.state === 'halted')
    const { problems } = statusIn(world, world.actor(0))
    const halted = problems.find(({ code }) => code === 'os.halted')
    expect(halted?.hint).toMatch(/the snapshot muster-os-1-\S+ on host-\d has the datastore from before/)
  })

  test('need not be restored in a rollback if at least one server still runs the pre-upgrade Kubernetes version', async () => {
    const world = await k3sSlotCluster(3, null)
    upgrade(world, leaderOf(world), 'good-1')
    const versions = (actor: Actor) => ({
      version: bootedBy(world, actor) === 'good-1' ? 'v1.31.0+k3s1' : 'v1.30.0+k3s1',
    })
    const rollBack = (more: object = {}) =>
      command(world, leaderOf(world), { verb: 'rollout', to: 'rollback', ...more })
    reconcileAllUntil(world, () => osIn(world)?.moved.length === 1, versions)
    command(world, leaderOf(world), { verb: 'rollout', to: 'pause' })
    reconcileAllUntil(world, () => planIn(leaderOf(world)).plan.act === null, versions)
    expect(osIn(world)?.moved.length).toBeLessThan(3)
    expect(rollBack()).toBe('ok')
    reconcileAllUntil(world, () => isOver(world), versions)
    for (const actor of world.actors) expect(bootedBy(world, actor)).toBe('good-0')

    upgrade(world, leaderOf(world), 'good-1')
    reconcileAllUntil(world, () => isOver(world), versions)
    expect(osIn(world)?.before).toBe('v1.30.0+k3s1')
    expect(rollBack()).toMatch(/read the datastore: v1\.30\.0\+k3s1 is an older minor version than v1\.31/)
    expect(osIn(world)?.number).toBe(3)
    expect(rollBack({ keepDatastore: true })).toBe('ok')
    expect(osIn(world)?.number).toBe(4)
  })

  test('cannot be requested in a cluster that does not support snapshots', async () => {
    const world = await slotCluster({ count: 5 })
    expect(upgrade(world, leaderOf(world), 'good-1', { snapshot: true })).toMatch(/cannot take a snapshot/)
  })
})

describe('a single-server cluster', () => {
  test('accepts an OS upgrade only if the operator accepts downtime', async () => {
    const world = await slotCluster({ count: 1 })
    expect(upgrade(world, world.actor(0), 'good-1')).toMatch(/accept the downtime/)
    expect(upgrade(world, world.actor(0), 'good-1', { acceptDowntime: true })).toBe('ok')
    world.reconcileUntil(() => isOver(world))
    expect(bootedBy(world, world.actor(0))).toBe('good-1')
  })
})
