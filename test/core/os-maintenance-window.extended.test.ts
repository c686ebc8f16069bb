import { describe, expect, test } from 'vitest'
import { DECLINE_LOCK_AFTER_MS } from '../../src/core/base/timing.ts'
import { type Actor, leaderOf, planIn, statusIn } from './harness.ts'
import { osOrderOf, type SlotWorld, slotCluster, upgrade } from './os-harness.ts'

const planOf = (world: SlotWorld) => planIn(leaderOf(world)).plan
const WINDOW = '02:00-05:00'

/** Opens or closes the maintenance window on every machine. */
function setWindowOpen(world: SlotWorld, isInWindow: boolean): void {
  for (const [actor, slot] of world.slots) {
    slot.facts = { ...slot.facts, isInWindow }
    if (actor.isOn) world.dispatch(actor, { kind: 'os', observed: slot.facts })
  }
}

function holderOf(world: SlotWorld, role: 'server' | 'agent'): Actor | undefined {
  const { act, os } = planOf(world)
  const id = role === 'server' ? act?.node : os?.under[0]?.node
  return world.actors.find((actor) => actor.id === id)
}

async function inStep(role: 'server' | 'agent', step: 'drain' | 'reboot', window: string | null = WINDOW) {
  const world = await slotCluster({ count: 5 })
  // The action has been requested, but not carried out.
  const isDue = (): boolean => {
    const holder = holderOf(world, role)
    return holder !== undefined && osOrderOf(holder)?.step.kind === step
  }
  upgrade(world, leaderOf(world), 'good-1', { window })
  for (let i = 0; !isDue(); i++) {
    if (i > 4_000) throw new Error('waited in vain')
    world.reconcile()
    for (let j = 0; j < 10 && !isDue(); j++) world.pass(50)
  }
  const holder = holderOf(world, role)
  if (holder === undefined) throw new Error('nobody is mid-step')
  return { world, holder, boots: world.boots.length }
}

describe.for(['server', 'agent'] as const)(
  'if the maintenance window closes just as an OS rollout reaches the next %s,',
  (role) => {
    test('that machine stays in service, and is upgraded when the window opens again', async () => {
      const { world, holder, boots } = await inStep(role, 'drain')
      setWindowOpen(world, false)
      world.pass(1_000)
      expect(osOrderOf(holder)?.step).toEqual({ kind: 'stage' })
      expect(holderOf(world, role)).toBe(holder)
      const shown = statusIn(world, holder).rollout?.nodes.find(({ state }) => state === 'changing')
      expect(shown?.detail).toBe('missed its maintenance window, 02:00-05:00, and postpones its rollout step')
      world.reconcileUntil(() => holderOf(world, role) === undefined)
      expect(planOf(world)).toMatchObject({ os: { state: 'running', failed: [] } })
      expect(planOf(world).history.at(-1)?.cause).toBe('declined')
      for (let i = 0; i < 60; i++) {
        world.reconcile()
        world.pass(5_000)
      }
      expect(world.boots).toHaveLength(boots)
      setWindowOpen(world, true)
      world.reconcileUntil(() => planOf(world).os?.moved.length === 5)
      expect(world.boots).toHaveLength(5)
    })

    test('that machine does not reboot, even if it is already drained', async () => {
      const { world, holder, boots } = await inStep(role, 'drain')
      setWindowOpen(world, false)
      const slot = world.slots.get(holder)
      const { attempt } = planOf(world).act ?? planOf(world).os?.under[0] ?? {}
      if (slot === undefined || attempt === undefined) throw new Error('nobody is mid-step')
      world.dispatch(holder, { kind: 'os', observed: { ...slot.facts, isInWindow: false, drained: attempt } })
      world.pass(1_000)
      expect(osOrderOf(holder)?.step).toEqual({ kind: 'stage' })
      expect(world.boots).toHaveLength(boots)
    })

    test('muster withdraws an already issued reboot request if the machine has not rebooted within a timeout', async () => {
      const { world, holder } = await inStep(role, 'reboot')
      setWindowOpen(world, false)
      world.pass(5_000)
      expect(osOrderOf(holder)?.step.kind).toBe('reboot')
      world.pass(DECLINE_LOCK_AFTER_MS)
      expect(osOrderOf(holder)?.step.kind).toBe('stage')
      // The machine keeps its rollout step until it has cancelled the scheduled trial boot.
      world.pass(DECLINE_LOCK_AFTER_MS + 10_000)
      expect(holderOf(world, role)).toBe(holder)
      world.reconcile()
      world.pass(DECLINE_LOCK_AFTER_MS + 10_000)
      expect(holderOf(world, role)).toBeUndefined()
    })

    test('that machine still reboots if the rollout is set to ignore maintenance windows', async () => {
      const { world, holder } = await inStep(role, 'reboot', null)
      setWindowOpen(world, false)
      world.pass(1_000)
      expect(osOrderOf(holder)?.step.kind).toBe('reboot')
      world.pass(3 * DECLINE_LOCK_AFTER_MS)
      expect(holderOf(world, role)).toBe(holder)
    })
  },
)

test('while a rollout waits for the maintenance window, every machine’s status shows the local time of the others', async () => {
  const world = await slotCluster({ count: 3 })
  for (const slot of world.slots.values()) slot.facts = { ...slot.facts, localTime: '10:37 JST (UTC+09:00)' }
  setWindowOpen(world, false)
  upgrade(world, leaderOf(world), 'good-1', { window: WINDOW })
  for (let i = 0; i < 10; i++) {
    world.reconcile()
    world.pass(500)
  }
  for (const actor of world.actors)
    for (const { detail } of statusIn(world, actor).rollout?.nodes ?? [{ detail: null }])
      expect(detail).toContain(`maintenance window, ${WINDOW}; its local time is 10:37 JST (UTC+09:00)`)
})
