import { existsSync, mkdirSync, rmdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import type { OsFacts, OsOrder } from '../../../../src/core/plan/os.ts'
import { SlotController, type SlotControllerOptions } from '../../../../src/host/os/slot-controller.ts'
import { NO_TRAITS, SlotError } from '../../../../src/host/os/slot-engine.ts'
import { testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { NEW, NO_CHECKS, TwoSlotMachine } from '../two-slots.ts'

const images = [{ digest: NEW, arch: null, size: 3, source: null, signature: null }]
const order = (step: OsOrder['step']): OsOrder => ({
  number: 1,
  target: { version: 'v2', images },
  window: null,
  step,
})

let directory: string
let machine: TwoSlotMachine
let facts: OsFacts | null
let slots: SlotController

async function start(changes: Partial<SlotControllerOptions> = {}): Promise<void> {
  await slots?.stop()
  slots = new SlotController({
    ...NO_CHECKS,
    engine: machine,
    name: 'test',
    directory,
    drainer: { drain: async () => machine.calls.push('empty') > 0, uncordon: async () => undefined },
    prepare: async () => ({ path: '/image', digest: NEW, size: 3, version: 'v2', ref: null }),
    reboot: async () => void machine.calls.push('reboot'),
    health: { failure: () => null, stop: async () => undefined },
    isOpen: () => true,
    onFacts: (expectFacts) => {
      facts = expectFacts
    },
    log: () => undefined,
    pollMs: 5,
    ...changes,
  })
}
const expectFacts = (wanted: Partial<OsFacts>) => eventually(() => expect(facts).toMatchObject(wanted))

beforeEach(async () => {
  directory = testDirectory()
  machine = new TwoSlotMachine()
  facts = null
})
afterEach(() => slots.stop())

describe('an OS image without muster', () => {
  let why: string | null
  const stagedImageError = async () => (why === null ? null : new SlotError('MUSTER_E_SLOT_IMAGE', why, 'x'))
  beforeEach(() => {
    why = 'muster is not in it'
  })

  test('is reported during staging, and accepted once the error is fixed', async () => {
    await start({ stagedImageError })
    slots.apply(order({ kind: 'stage' }))
    await expectFacts({ staged: null, problem: 'muster is not in it' })
    why = null
    await expectFacts({ staged: 1, problem: null })
  })

  test('is unstaged without a reboot if staging also sets it to boot next', async () => {
    machine.declares = { ...NO_TRAITS, stageArms: true }
    machine.unstage = async () => void machine.calls.push('unstage')
    await start({ stagedImageError })
    slots.apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    slots.apply(order({ kind: 'drain', attempt: 7 }))
    await expectFacts({ drained: null, trial: null, fallback: { attempt: 7, reason: 'muster is not in it' } })
    expect(machine.calls).toEqual(['stage b', 'unstage'])
  })
})

describe('an OS image that fills the disk', () => {
  const reserve = (): string => join(directory, 'reserve')

  test('is still rolled back with a reboot', async () => {
    machine.armed = { attempt: 7, digest: NEW }
    machine.boot()
    await start()
    await expectFacts({ trial: 7 })
    // Blocks the temporary file's path.
    const full = join(directory, 'rollout.json.new')
    mkdirSync(full)
    slots.apply(order({ kind: 'rollback', attempt: 7, reason: 'no room' }))
    await eventually(() => expect(machine.calls).toEqual(['rollback 7', 'reboot']))
    await expectFacts({ trial: 7, isLeaving: true })
    rmdirSync(full)
  })

  test('leaves the reserved space to the system that boots after the rollback', async () => {
    const bytes = 3 * 1024 * 1024
    await start({ reserveBytes: bytes })
    machine.armed = { attempt: 7, digest: NEW }
    await eventually(() => expect(statSync(reserve()).size).toBe(bytes))
    machine.boot()
    await start({ reserveBytes: bytes })
    await expectFacts({ trial: 7 })
    slots.apply(order({ kind: 'rollback', attempt: 7, reason: 'no room' }))
    await expectFacts({ isLeaving: true })
    expect(existsSync(reserve())).toBe(true)
    machine.boots += 1
    await start({ reserveBytes: bytes })
    await eventually(() => expect(existsSync(reserve())).toBe(false))
  })
})
