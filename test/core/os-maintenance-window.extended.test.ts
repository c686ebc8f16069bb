import { describe, expect, test } from 'vitest'
import { DECLINE_MS } from '../../src/core/base/timing.ts'
import { type Actor, leaderOf, planIn, statusIn } from './harness.ts'
import { osOrderOf, type SlotStage, slotted, upgrade } from './os-harness.ts'

const planOf = (stage: SlotStage) => planIn(leaderOf(stage)).plan
const WINDOW = '02:00-05:00'

/** Opens or closes the maintenance window on every machine. */
function become(stage: SlotStage, isOpen: boolean): void {
  for (const [actor, slot] of stage.slots) {
    slot.facts = { ...slot.facts, isOpen }
    if (actor.isOn) stage.tell(actor, { kind: 'os', facts: slot.facts })
  }
}

function holderOf(stage: SlotStage, role: 'server' | 'agent'): Actor | undefined {
  const { act, os } = planOf(stage)
  const id = role === 'server' ? act?.node : os?.under[0]?.node
  return stage.actors.find((actor) => actor.id === id)
}

async function inStep(role: 'server' | 'agent', step: 'drain' | 'reboot', window: string | null = WINDOW) {
  const stage = await slotted({ count: 5 })
  // The action has been requested, but not carried out.
  const isDue = (): boolean => {
    const holder = holderOf(stage, role)
    return holder !== undefined && osOrderOf(holder)?.step.kind === step
  }
  upgrade(stage, leaderOf(stage), 'good-1', { window })
  for (let i = 0; !isDue(); i++) {
    if (i > 4_000) throw new Error('waited in vain')
    stage.work()
    for (let j = 0; j < 10 && !isDue(); j++) stage.pass(50)
  }
  const holder = holderOf(stage, role)
  if (holder === undefined) throw new Error('nobody is mid-step')
  return { stage, holder, boots: stage.boots.length }
}

describe.for(['server', 'agent'] as const)(
  'a maintenance window that closes during a rollout step (%s)',
  (role) => {
    test('keeps the machine in service, and the step is retried when the window opens', async () => {
      const { stage, holder, boots } = await inStep(role, 'drain')
      become(stage, false)
      stage.pass(1_000)
      expect(osOrderOf(holder)?.step).toEqual({ kind: 'stage' })
      expect(holderOf(stage, role)).toBe(holder)
      const shown = statusIn(stage, holder).rollout?.nodes.find(({ state }) => state === 'changing')
      expect(shown?.detail).toBe('missed its maintenance window, 02:00-05:00, and postpones its rollout step')
      stage.workUntil(() => holderOf(stage, role) === undefined)
      expect(planOf(stage)).toMatchObject({ os: { state: 'running', failed: [] } })
      expect(planOf(stage).history.at(-1)?.cause).toBe('declined')
      for (let i = 0; i < 60; i++) {
        stage.work()
        stage.pass(5_000)
      }
      expect(stage.boots).toHaveLength(boots)
      become(stage, true)
      stage.workUntil(() => planOf(stage).os?.moved.length === 5)
      expect(stage.boots).toHaveLength(5)
    })

    test('cancels the step even if the machine is already drained', async () => {
      const { stage, holder, boots } = await inStep(role, 'drain')
      become(stage, false)
      const slot = stage.slots.get(holder)
      const { attempt } = planOf(stage).act ?? planOf(stage).os?.under[0] ?? {}
      if (slot === undefined || attempt === undefined) throw new Error('nobody is mid-step')
      stage.tell(holder, { kind: 'os', facts: { ...slot.facts, isOpen: false, drained: attempt } })
      stage.pass(1_000)
      expect(osOrderOf(holder)?.step).toEqual({ kind: 'stage' })
      expect(stage.boots).toHaveLength(boots)
    })

    test('does not stop a reboot that was already requested, unless the machine fails to go down', async () => {
      const { stage, holder } = await inStep(role, 'reboot')
      become(stage, false)
      stage.pass(5_000)
      expect(osOrderOf(holder)?.step.kind).toBe('reboot')
      stage.pass(DECLINE_MS)
      expect(osOrderOf(holder)?.step.kind).toBe('stage')
      // The step is held until the trial boot is disarmed.
      stage.pass(DECLINE_MS + 10_000)
      expect(holderOf(stage, role)).toBe(holder)
      stage.work()
      stage.pass(DECLINE_MS + 10_000)
      expect(holderOf(stage, role)).toBeUndefined()
    })

    test('has no effect if the rollout is not restricted to a window', async () => {
      const { stage, holder } = await inStep(role, 'reboot', null)
      become(stage, false)
      stage.pass(1_000)
      expect(osOrderOf(holder)?.step.kind).toBe('reboot')
      stage.pass(3 * DECLINE_MS)
      expect(holderOf(stage, role)).toBe(holder)
    })
  },
)
