import { existsSync, mkdirSync, rmdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, test } from 'vitest'
import { NO_TRAITS, SlotError } from '../../../../src/host/os/slot-engine.ts'
import { eventually } from '../../../eventually.ts'
import {
  directory,
  expectFacts,
  machine,
  order,
  restart,
  running,
  useSlotMachine,
} from '../slot-controller.ts'
import { NEW } from '../two-slots.ts'

useSlotMachine()

describe('a new OS image that does not contain muster', () => {
  let imageProblem: string | null
  const stagedImageError = async () =>
    imageProblem === null ? null : new SlotError('MUSTER_E_SLOT_IMAGE', imageProblem, 'x')
  beforeEach(() => {
    imageProblem = 'muster is not in it'
  })

  test('is reported as a problem and does not count as staged', async () => {
    await restart({ stagedImageError })
    running?.apply(order({ kind: 'stage' }))
    await expectFacts({ staged: null, problem: 'muster is not in it' })
    imageProblem = null
    await expectFacts({ staged: 1, problem: null })
  })

  test('is discarded without a reboot, even if the update tool has already set the image to boot next', async () => {
    machine.traits = { ...NO_TRAITS, stageArms: true }
    machine.unstage = async () => void machine.calls.push('unstage')
    await restart({ stagedImageError })
    running?.apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    running?.apply(order({ kind: 'drain', attempt: 7 }))
    await expectFacts({ drained: null, trial: null, fallback: { attempt: 7, reason: 'muster is not in it' } })
    expect(machine.calls).toEqual(['stage b', 'unstage'])
  })
})

describe('a new OS image that fills the disk during its trial boot', () => {
  const reserve = (): string => join(directory, 'reserve')

  test('is rolled back with a reboot even though muster cannot write its progress file', async () => {
    machine.armed = { attempt: 7, digest: NEW }
    machine.boot()
    await restart()
    await expectFacts({ trial: 7 })
    // A directory at the temporary file's path makes writes fail, as a full disk would.
    const full = join(directory, 'rollout.json.new')
    mkdirSync(full)
    running?.apply(order({ kind: 'rollback', attempt: 7, reason: 'no room' }))
    await eventually(() => expect(machine.calls).toEqual(['rollback 7', 'reboot']))
    await expectFacts({ trial: 7, isLeaving: true })
    rmdirSync(full)
  })

  test('cannot use up muster’s reserved disk space, which is freed only after the machine has rebooted for the rollback', async () => {
    const bytes = 3 * 1024 * 1024
    await restart({ reserveBytes: bytes })
    machine.armed = { attempt: 7, digest: NEW }
    await eventually(() => expect(statSync(reserve()).size).toBe(bytes))
    machine.boot()
    await restart({ reserveBytes: bytes })
    await expectFacts({ trial: 7 })
    running?.apply(order({ kind: 'rollback', attempt: 7, reason: 'no room' }))
    await expectFacts({ isLeaving: true })
    expect(existsSync(reserve())).toBe(true)
    machine.boots += 1
    await restart({ reserveBytes: bytes })
    await eventually(() => expect(existsSync(reserve())).toBe(false))
  })
})
