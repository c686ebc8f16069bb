import { expect, test } from 'vitest'
import { millis } from '../../../src/core/base/ids.ts'
import { DECLINE_MS, OS_STEADY_MS } from '../../../src/core/base/timing.ts'
import { osOrder } from '../../../src/core/os/os-rollout-step.ts'
import { type Actor, amend, leaderOf, planIn } from '../harness.ts'
import { OLD, osOrderOf, type SlotStage, slotted, upgrade } from '../os-harness.ts'

const hostSays = (stage: SlotStage, actor: Actor, changes: object): void => {
  const slot = stage.slots.get(actor)
  if (slot === undefined) throw new Error('no slots')
  slot.facts = { ...slot.facts, ...changes }
  stage.tell(actor, { kind: 'os', facts: slot.facts })
}

test('an unhealthy server keeps the disruption lock without permits, because the upgrade may repair it', async () => {
  const stage = await slotted({ count: 3 })
  stage.drop = (_from, _to, { kind }) => kind === 'permit'
  upgrade(stage, leaderOf(stage), 'good-1')
  const holderNow = () => stage.actors.find(({ id }) => planIn(leaderOf(stage)).plan.act?.node === id)
  stage.workUntil(() => holderNow() !== undefined)
  const holder = holderNow()
  if (holder === undefined) throw new Error('nobody is mid-step')
  hostSays(stage, holder, { failedCheck: 'its own check fails' })
  stage.pass(3 * DECLINE_MS)
  expect(holder.disk?.declined).toBeNull()
  hostSays(stage, holder, { failedCheck: null })
  stage.until(() => holder.disk?.declined !== null)
})

test('an agent never reboots for a rollout step that it declined, unless the decline is from another cluster generation', async () => {
  const stage = await slotted({ count: 5 })
  const { voters } = planIn(leaderOf(stage)).plan
  upgrade(stage, leaderOf(stage), 'good-1')
  const isTold = (actor: Actor): boolean =>
    !voters.includes(actor.id) && osOrderOf(actor)?.step.kind === 'drain'
  for (let i = 0; !stage.actors.some(isTold); i++) {
    if (i > 4_000) throw new Error('waited in vain')
    stage.work()
    for (let j = 0; j < 10 && !stage.actors.some(isTold); j++) stage.pass(50)
  }
  const agent = stage.actors.find(isTold)
  if (agent === undefined) throw new Error('no agent is mid-step')
  const { plan, base } = planIn(agent)
  const attempt = plan.os?.under.find(({ node }) => node === agent.id)?.attempt ?? 0
  const stepAfter = (era: typeof base) => {
    agent.state.durable = { ...agent.state.durable, declined: { era, attempt } }
    const { state, keys } = agent
    return osOrder({ now: stage.now, crypto: keys.crypto, state, effects: [], dirty: false })?.step.kind
  }
  expect(stepAfter(plan.era)).toBe('stage')
  expect(stepAfter(base)).toBe('drain')
  // The step may be meant for the clone that has a copy of this disk.
  agent.state.blocked = { code: 'node.cloned', message: '', hint: '' }
  expect(stepAfter(base)).toBeUndefined()
})

test('a server that declined its rollout step still falls back from a failing image that a power cut booted', async () => {
  const stage = await slotted({ count: 3 })
  const healthDeadlineMs = 600_000
  upgrade(stage, leaderOf(stage), 'good-1', { healthDeadlineMs })
  stage.workUntil(() => stage.boots.length === 1)
  const [server] = stage.boots
  if (server === undefined) throw new Error('nobody booted')
  const { plan } = planIn(server)
  const declined = { era: plan.era, attempt: plan.act?.attempt ?? 0 }
  server.state.durable = { ...server.state.durable, declined }
  hostSays(stage, server, { failedCheck: 'its own check fails' })
  stage.pass(healthDeadlineMs + OS_STEADY_MS)
  expect(osOrderOf(server)?.step.kind).toBe('rollback')
})

test('a failing trial boot falls back even outside the maintenance window', async () => {
  const stage = await slotted({ count: 3 })
  const healthDeadlineMs = 600_000
  upgrade(stage, leaderOf(stage), 'good-1', { window: '02:00-05:00', healthDeadlineMs })
  stage.workUntil(() => stage.boots.length === 1)
  const [server] = stage.boots
  if (server === undefined) throw new Error('nobody booted')
  hostSays(stage, server, { failedCheck: 'its own check fails', isOpen: false })
  stage.pass(healthDeadlineMs + OS_STEADY_MS)
  expect(osOrderOf(server)?.step.kind).toBe('rollback')
})

test('during a rollback, a machine that counts as rolled back does not confirm the rejected image', async () => {
  const stage = await slotted({ count: 3 })
  upgrade(stage, leaderOf(stage), 'good-1')
  stage.workUntil(() => planIn(leaderOf(stage)).plan.os?.moved.length === 3)
  const server = stage.actor(0)
  const { os } = planIn(server).plan
  if (os === null) throw new Error('no rollout')
  hostSays(stage, server, { trial: 99 })
  server.state.os.wellSince = millis(0)
  const stepIn = (changes: Partial<typeof os>) => {
    amend(server, { os: { ...os, ...changes } })
    const { state, keys } = server
    return osOrder({ now: stage.now, crypto: keys.crypto, state, effects: [], dirty: false })?.step.kind
  }
  const others = os.moved.filter((id) => id !== server.id)
  expect(stepIn({ isBack: true })).toBe('wait')
  expect(stepIn({ isBack: false })).toBe('confirm')
  expect(stepIn({ isBack: true, moved: others })).toBe('confirm')
  const { facts } = server.state.os
  if (facts === null) throw new Error('no slots')
  server.state.os.facts = { ...facts, booted: { slot: 'active', digest: OLD, version: OLD } }
  expect(stepIn({ isBack: true })).toBe('confirm')
})
