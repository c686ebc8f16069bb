import { beforeEach, expect, test, vi } from 'vitest'
import type { SlotController } from '../../../../src/host/os/slot-controller.ts'
import { NO_TRAITS } from '../../../../src/host/os/slot-engine.ts'
import { eventually } from '../../../eventually.ts'
import { expectFacts, machine, order, start, useSlotMachine } from '../slot-controller.ts'
import { NEW } from '../two-slots.ts'

let slots: SlotController
useSlotMachine()
const startWithoutNode = (): void => {
  slots = start({ drainer: { drain: async () => false, uncordon: async () => undefined } })
}
beforeEach(startWithoutNode)

test('muster selects the previous OS image for the next boot, without rebooting, if the rollout rejects an image that the machine booted ahead of schedule', async () => {
  machine.armed = { attempt: 7, digest: NEW }
  await expectFacts({ armed: 7, trial: null })
  machine.boot()
  await expectFacts({ armed: null, trial: 7, isOrdered: false })
  slots.apply(order({ kind: 'disown', attempt: 7, reason: 'given up' }))
  await eventually(() => expect(machine.calls).toEqual(['rollback 7']))
  await expectFacts({ trial: 7, isLeaving: true, fallback: null })
  await slots.stop()
  expect(machine.calls).toEqual(['rollback 7'])
})

test('a machine cancels its scheduled trial boot and reports the reason if the rollout rejects the staged OS image', async () => {
  slots.apply(order({ kind: 'stage' }))
  await expectFacts({ staged: 1 })
  slots.apply(order({ kind: 'drain', attempt: 7 }))
  await expectFacts({ armed: 7, drained: 7 })
  slots.apply(order({ kind: 'refuse', attempt: 7, reason: 'another image' }))
  await expectFacts({ armed: null, drained: null, fallback: { attempt: 7, reason: 'another image' } })
  expect(machine.calls).toEqual(['stage b', 'arm 7', 'rollback 7'])
})

test('cancelling an OS upgrade makes the current image boot next again, even if the update tool was killed just after selecting the new image', async () => {
  machine.traits = { ...NO_TRAITS, stageArms: true }
  const { status } = machine
  let next = 'active'
  machine.status = async () => ({ ...(await status()), next: { slot: next, once: false } })
  machine.stage = async () => {
    next = 'passive'
    throw new Error('killed')
  }
  machine.unstage = async () => {
    machine.calls.push('unstage')
    next = 'active'
  }
  slots.apply(order({ kind: 'stage' }))
  await expectFacts({ staged: 1 })
  slots.apply(order({ kind: 'drain', attempt: 7 }))
  await expectFacts({ armed: 7, problem: 'killed' })
  await slots.stop()
  startWithoutNode()
  slots.apply(order({ kind: 'rest' }))
  await expectFacts({ armed: null, problem: null })
  expect(machine.calls).toEqual(['unstage'])
})

test('a machine reports a problem if a cancelled upgrade’s OS image is still set to boot next and the update tool cannot undo that without rebooting', async () => {
  machine.traits = { ...NO_TRAITS, stageArms: true, rollbackReboots: true }
  machine.armed = { attempt: 7, digest: NEW }
  slots.apply(order({ kind: 'rest' }))
  await expectFacts({ armed: null, problem: expect.stringMatching(/set to boot next/) })
  expect(machine.calls).toEqual([])
})

test('muster reads the status of the OS slots only twice per polling interval while no upgrade is running', async () => {
  await slots.stop()
  const status = vi.spyOn(machine, 'status')
  const polled = Promise.withResolvers<unknown>()
  start({ pollMs: 60_000, onObserved: polled.resolve }).apply(order({ kind: 'rest' }))
  await polled.promise
  expect(status).toHaveBeenCalledTimes(2)
})
