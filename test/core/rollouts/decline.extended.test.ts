import { expect, test } from 'vitest'
import { millis } from '../../../src/core/base/ids.ts'
import { DECLINE_LOCK_AFTER_MS, OS_HEALTHY_AFTER_MS } from '../../../src/core/base/timing.ts'
import { buildOsSpec } from '../../../src/core/os/os-rollout-step.ts'
import { defined } from '../../defined.ts'
import { type Actor, leaderOf, patchPlan, planIn } from '../harness.ts'
import { OLD, osOrderOf, reportSlots, slotCluster, upgrade, upgrading } from '../os-harness.ts'

test('in an OS rollout, a server that gets no permission to reboot keeps the disruption lock while its health check fails', async () => {
  const world = await slotCluster({ count: 3 })
  world.drop = (_from, _to, { kind }) => kind === 'permit'
  upgrade(world, leaderOf(world), 'good-1')
  const holderNow = () => world.actors.find(({ id }) => planIn(leaderOf(world)).plan.act?.node === id)
  world.reconcileUntil(() => holderNow() !== undefined)
  const holder = defined(holderNow())
  reportSlots(world, holder, { failedCheck: 'its own check fails' })
  world.pass(3 * DECLINE_LOCK_AFTER_MS)
  expect(holder.disk?.declined).toBeNull()
  reportSlots(world, holder, { failedCheck: null })
  world.until(() => holder.disk?.declined !== null)
})

test('an agent that has postponed its OS upgrade skips draining its pods only if the postponement was recorded in the current cluster generation', async () => {
  const world = await slotCluster({ count: 5 })
  const { voters } = planIn(leaderOf(world)).plan
  upgrade(world, leaderOf(world), 'good-1')
  const mustDrain = (actor: Actor): boolean =>
    !voters.includes(actor.id) && osOrderOf(actor)?.step.kind === 'drain'
  for (let i = 0; !world.actors.some(mustDrain); i++) {
    if (i > 4_000) throw new Error('waited in vain')
    world.reconcile()
    for (let j = 0; j < 10 && !world.actors.some(mustDrain); j++) world.pass(50)
  }
  const agent = defined(world.actors.find(mustDrain))
  const { plan, base } = planIn(agent)
  const attempt = plan.os?.under.find(({ node }) => node === agent.id)?.attempt ?? 0
  const stepAfter = (era: typeof base) => {
    agent.state.durable = { ...agent.state.durable, declined: { era, attempt } }
    const { state, keys } = agent
    return buildOsSpec({ now: world.now, crypto: keys.crypto, state, effects: [], dirty: false })?.step.kind
  }
  expect(stepAfter(plan.era)).toBe('stage')
  expect(stepAfter(base)).toBe('drain')
  // A cloned node takes no action, because the rollout step may be meant for the other copy.
  agent.state.blocked = { code: 'node.cloned', message: '', hint: '' }
  expect(stepAfter(base)).toBeUndefined()
})

test('a server falls back to the previous OS image after an unhealthy trial boot, even if the server had earlier asked to postpone the upgrade', async () => {
  const world = await slotCluster({ count: 3 })
  const healthDeadlineMs = 600_000
  upgrade(world, leaderOf(world), 'good-1', { healthDeadlineMs })
  world.reconcileUntil(() => world.boots.length === 1)
  const server = defined(world.boots[0])
  const { plan } = planIn(server)
  const declined = { era: plan.era, attempt: plan.act?.attempt ?? 0 }
  server.state.durable = { ...server.state.durable, declined }
  reportSlots(world, server, { failedCheck: 'its own check fails' })
  world.pass(healthDeadlineMs + OS_HEALTHY_AFTER_MS)
  expect(osOrderOf(server)?.step.kind).toBe('rollback')
})

test('a machine that fails its health check in a trial boot falls back to the previous OS image, even outside the maintenance window', async () => {
  const world = await slotCluster({ count: 3 })
  const healthDeadlineMs = 600_000
  upgrade(world, leaderOf(world), 'good-1', { window: '02:00-05:00', healthDeadlineMs })
  world.reconcileUntil(() => world.boots.length === 1)
  const server = defined(world.boots[0])
  reportSlots(world, server, { failedCheck: 'its own check fails', isInWindow: false })
  world.pass(healthDeadlineMs + OS_HEALTHY_AFTER_MS)
  expect(osOrderOf(server)?.step.kind).toBe('rollback')
})

test('a machine does not mark its trial boot as successful if the plan records that the machine was already rolled back from the booted OS image', async () => {
  const world = await upgrading({ count: 3 })
  world.reconcileUntil(() => planIn(leaderOf(world)).plan.os?.moved.length === 3)
  const server = world.actor(0)
  const { os } = planIn(server).plan
  if (os === null) throw new Error('no rollout')
  reportSlots(world, server, { trial: 99 })
  server.state.os.healthySince = millis(0)
  const stepIn = (changes: Partial<typeof os>) => {
    patchPlan(server, { os: { ...os, ...changes } })
    const { state, keys } = server
    return buildOsSpec({ now: world.now, crypto: keys.crypto, state, effects: [], dirty: false })?.step.kind
  }
  const others = os.moved.filter((id) => id !== server.id)
  expect(stepIn({ isBack: true })).toBe('wait')
  expect(stepIn({ isBack: false })).toBe('confirm')
  expect(stepIn({ isBack: true, moved: others })).toBe('confirm')
  const { observed: facts } = server.state.os
  if (facts === null) throw new Error('no slots')
  server.state.os.observed = { ...facts, booted: { slot: 'active', digest: OLD, version: OLD } }
  expect(stepIn({ isBack: true })).toBe('confirm')
})
