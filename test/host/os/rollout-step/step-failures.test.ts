/** Tests that a rollout step retries, or carries on, after errors of the disk, the update tool and the API server. */
import { existsSync, mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import type { OsSpec } from '../../../../src/core/plan/os.ts'
import { afterFailedStart, markDaemonStarted } from '../../../../src/host/os/rollout-step/failed-start.ts'
import { NO_TRAITS, SlotError } from '../../../../src/host/os/slot-engine.ts'
import { testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { directory, expectFacts, machine, order, start, useSlotMachine } from '../slot-controller.ts'
import { NEW } from '../two-slots.ts'

useSlotMachine()

const rollbackOrder = (step: OsSpec['step']): OsSpec => ({ ...order(step), target: null })

test('an upgrade is staged although the first attempt to prepare the boot loader fails, and that attempt is repeated', async () => {
  const begin = vi.fn(async () => undefined).mockRejectedValueOnce(new Error('the partition is busy'))
  machine.begin = begin

  start().apply(order({ kind: 'stage' }))

  await expectFacts({ staged: 1, problem: null })
  await eventually(() => expect(begin).toHaveBeenCalledTimes(2))
})

test('a drain that fails with an unexpected error is retried, and does not fail the upgrade', async () => {
  const drain = vi.fn(async () => true).mockRejectedValueOnce(new Error('connection refused'))
  const slots = start({ drainer: { drain, uncordon: async () => undefined } })
  slots.apply(order({ kind: 'stage' }))
  await expectFacts({ staged: 1 })

  slots.apply(order({ kind: 'drain', attempt: 7 }))

  await expectFacts({ drained: 7, fallback: null })
  expect(drain).toHaveBeenCalledTimes(2)
})

test('an image whose installation selects the next boot is not installed again when the drain is retried', async () => {
  machine.traits = { ...NO_TRAITS, stageArms: true }
  const drain = vi.fn(async () => true).mockRejectedValueOnce(new Error('connection refused'))
  const slots = start({ drainer: { drain, uncordon: async () => undefined } })
  slots.apply(order({ kind: 'stage' }))
  await expectFacts({ staged: 1 })

  slots.apply(order({ kind: 'drain', attempt: 7 }))

  await expectFacts({ drained: 7, fallback: null })
  expect(machine.calls).toEqual(['stage b', 'arm 7'])
})

test('a rollback is retried if the update tool is busy', async () => {
  machine.booted = NEW
  machine.reversible = 7
  const busy = new SlotError('MUSTER_E_SLOT_LATER', 'the tool is busy', 'wait')
  machine.rollback = vi.fn(machine.rollback).mockRejectedValueOnce(busy)

  start().apply(rollbackOrder({ kind: 'drain', attempt: 9 }))

  await expectFacts({ drained: 9, fallback: null })
  expect(machine.calls).toContain('rollback 7')
})

test('a rollback is refused without a drain if the machine has no previous image', async () => {
  start().apply(rollbackOrder({ kind: 'drain', attempt: 9 }))

  await expectFacts({ fallback: { attempt: 9, reason: 'has no previous OS image to roll back to' } })
  expect(machine.calls).toEqual([])
})

test('a rollout step that is cancelled after a lost reboot request uncordons the Node, and requests no further reboot', async () => {
  machine.booted = NEW
  machine.reversible = 7
  const slots = start()
  slots.apply(rollbackOrder({ kind: 'drain', attempt: 9 }))
  await expectFacts({ drained: 9 })
  slots.apply(rollbackOrder({ kind: 'reboot', attempt: 9 }))
  await eventually(() => expect(machine.calls).toContain('reboot'))

  slots.apply(rollbackOrder({ kind: 'rest' }))

  await expectFacts({ drained: null, problem: null })
  expect(machine.calls).toEqual(['empty', 'rollback 7', 'reboot', 'restore'])
})

test('an unhealthy image is rolled back even if the record of the running image cannot be written', async () => {
  mkdirSync(join(directory, 'booted.json.new'))
  machine.armed = { attempt: 7, digest: NEW }
  machine.boot()

  start().apply(order({ kind: 'rollback', attempt: 7, reason: 'no room' }))

  await eventually(() => expect(machine.calls).toEqual(['rollback 7', 'reboot']))
})

test('the status is reported even if the disk reserve can be neither written nor removed', async () => {
  mkdirSync(join(directory, 'reserve'))
  machine.armed = { attempt: 7, digest: NEW }

  start()

  await expectFacts({ armed: 7, problem: null })
})

test('a disk reserve that cannot be written is removed', async () => {
  const reserve = join(directory, 'reserve')
  symlinkSync('/dev/full', reserve)
  machine.armed = { attempt: 7, digest: NEW }

  start()

  await expectFacts({ armed: 7, problem: null })
  expect(existsSync(reserve)).toBe(false)
})

test('the recovery system is updated even if the update of the boot configuration fails', async () => {
  Object.assign(machine, { renewBootConfig: () => Promise.reject(new Error('no room')) })
  machine.renewRecovery = async () => true
  const events: string[] = []

  start({ log: (_level, event) => void events.push(event) }).apply(order({ kind: 'rest' }))

  await eventually(() =>
    expect(events).toEqual(['slots.boot-config-not-scheduled', 'slots.recovery-renewed']),
  )
})

test.each([
  ['was started manually', {}, false],
  ['has already run in this boot', { INVOCATION_ID: '1' }, true],
  ['runs on a machine without OS slots', { INVOCATION_ID: '1' }, false],
])('a failed start keeps its own error if the daemon %s', async (_, env, hasRun) => {
  // With an empty root and an empty PATH, no update tool and no reboot command can be found.
  const root = testDirectory()
  if (hasRun) markDaemonStarted(root)
  const error = new Error('unknown key')

  expect(await afterFailedStart(error, { ...env, PATH: root }, directory, root)).toBe(error)
})
