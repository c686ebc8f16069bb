import { beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { NO_TRAITS, SlotError } from '../../../../src/host/os/slot-engine.ts'
import { BootcFake } from '../engines/deployments.ts'
import { by } from '../engines/fake.ts'
import { expectFacts, machine, order, restart, running, start, useSlotMachine } from '../slot-controller.ts'
import { stageOn } from '../slot-engine.ts'
import { NEW, OLD } from '../two-slots.ts'

useSlotMachine()
beforeEach(() => {
  machine.traits = { ...NO_TRAITS, stageArms: true }
})

const bootedOn = (digest: string) => ({ slot: 'active', digest, version: null })

async function beginStep(): Promise<void> {
  start().apply(order({ kind: 'stage' }))
  await expectFacts({ staged: 1 })
  running?.apply(order({ kind: 'drain', attempt: 7 }))
}

test('an image that the update tool reports as running once it is staged counts only after the reboot, even if the daemon restarts', async () => {
  const { stage, arm } = machine
  machine.stage = async (target) => {
    await stage(target)
    machine.booted = target.digest
  }
  machine.arm = async (trial) => {
    await arm(trial)
    machine.isTried = true
  }

  await beginStep()
  await expectFacts({ drained: 7, booted: bootedOn(OLD), trial: null })
  const reported = Promise.withResolvers<unknown>()
  await restart({ onObserved: reported.resolve })
  expect(await reported.promise).toMatchObject({ drained: 7, booted: bootedOn(OLD), trial: null })

  machine.boot()
  await expectFacts({ booted: bootedOn(NEW), trial: 7 })
})

test.each(['rest', 'stage'] as const)(
  'a soft reboot into another image is noticed after an upgrade has ended in the step "%s"',
  async (kind) => {
    await beginStep()
    await expectFacts({ drained: 7 })
    machine.boot()
    await expectFacts({ trial: 7 })
    running?.apply(order({ kind: 'confirm', attempt: 7 }))
    await expectFacts({ booted: bootedOn(NEW), trial: null })

    // The uncordon shows that the controller has performed the next step.
    running?.apply(order({ kind }))
    await expect.poll(() => machine.calls).toContain('restore')

    // A soft reboot keeps the kernel, and with it the boot ID.
    machine.booted = OLD
    await expectFacts({ booted: bootedOn(OLD) })
  },
)

test.each([
  ['before', true],
  ['during', false],
])(
  'staging fails if the update tool reports success %s the rollout step, but installs nothing',
  async (_, isEarly) => {
    machine.traits = { ...NO_TRAITS, stageArms: !isEarly }
    machine.stage = async ({ digest }) => {
      machine.booted = digest
    }

    if (isEarly) start().apply(order({ kind: 'stage' }))
    else await beginStep()

    await expectFacts({ booted: bootedOn(OLD), problem: expect.stringContaining('installed nothing') })
    expect(machine.calls).toEqual([])
  },
)

test('cancelling an upgrade keeps the owner’s pending update if the update tool refused to touch it', async () => {
  const { status } = machine
  machine.status = async () => ({ ...(await status()), next: { slot: 'passive', once: false } })
  machine.stage = () => Promise.reject(new Error('a snapshot is pending'))
  machine.unstage = vi.fn()

  await beginStep()
  await expectFacts({ problem: 'a snapshot is pending', armed: null })
  running?.apply(order({ kind: 'rest' }))

  await expectFacts({ problem: null })
  expect(machine.unstage).not.toHaveBeenCalled()
})

test('an image that the update tool rejects fails the rollout step, and is not installed again', async () => {
  machine.stage = vi.fn(() =>
    Promise.reject(new SlotError('MUSTER_E_SLOT_IMAGE', 'bad signature', 'sign it')),
  )

  await beginStep()

  await expectFacts({ fallback: { attempt: 7, reason: 'bad signature; sign it' }, problem: null })
  expect(machine.stage).toHaveBeenCalledOnce()
})

test('a machine counts as upgraded without a reboot if bootc resolves the target to the running image', async () => {
  const bootc = new BootcFake()
  onTestFinished(() => bootc.remove())
  const target = by('mirror.example.org/os:v1', 'v2')

  expect(await stageOn(bootc, target)).toBe('running')
  expect((await (await bootc.engine()).status()).booted.digest).toBe(target.digest)
})

test('a machine does not count as upgraded if bootc exits with code 0, but stages nothing', async () => {
  const bootc = new BootcFake()
  onTestFinished(() => bootc.remove())
  const { bootc: program } = bootc.programs
  Object.assign(bootc.programs, { bootc: (args: string[]) => (args[0] === 'switch' ? '' : program?.(args)) })

  await expect(stageOn(bootc, bootc.target('v2'))).rejects.toThrow('installed nothing')
  expect((await (await bootc.engine()).status()).booted.digest).not.toBe(bootc.target('v2').digest)
})
