import { describe, expect, it, onTestFinished } from 'vitest'
import type { PreparedImage } from '../../../../../src/host/os/slot-engine.ts'
import { type Grub, imageOf, KairosTestMachine, type Running } from './machines.ts'
import { cutInEveryStep, upgrade } from './upgrades.ts'

const factory = await imageOf('factory')
const v1 = await imageOf('v1')
const v2 = await imageOf('v2')
const panics = await imageOf('v2-panics', 'panics')
const unreadable = await imageOf('v2-unreadable', 'unreadable')
const cut = (isTorn: boolean): [string, boolean] => [isTorn ? 'during' : 'before', isTorn]

async function machineOn(grub: Grub): Promise<KairosTestMachine> {
  const machine = await KairosTestMachine.installed(grub, v1, factory)
  onTestFinished(() => machine.remove())
  return machine
}

// engine.extended.test.ts covers power cuts within the steps of a successful upgrade with muster's GRUB.
describe.each<readonly [Grub, string, PreparedImage, readonly boolean[]]>([
  ['muster', 'a good image', v2, [false]],
  ['muster', 'an image that panics', panics, [false, true]],
  ['muster', 'an image that GRUB cannot load', unreadable, [false, true]],
  ['kairos', 'a good image', v2, [false, true]],
  ['kairos', 'an image that panics', panics, [false, true]],
  ['kairos', 'an image that GRUB cannot load', unreadable, [false, true]],
])('with %s’s grub.cfg, an OS upgrade to %s', (grub, _, image, tornModes) => {
  it.each(tornModes.map(cut))(
    'leaves the machine bootable and upgradable if the power fails %s a step, no matter which step',
    (_, isTorn) => cutInEveryStep(() => machineOn(grub), { image, good: v2, isTorn }),
  )
})

describe('a rollback to the image in the passive slot', () => {
  const former = { digest: '', version: 'v2', path: null, size: null, ref: null }
  const rollBack = async (machine: KairosTestMachine, attempt: number): Promise<Running> => {
    await machine.engine().stage({ ...former, digest: v2.digest })
    await machine.engine().arm({ attempt, digest: v2.digest })
    return machine.boot()
  }

  it.each([false, true].map(cut))(
    'can still be completed if the power fails %s a step, no matter which step',
    async (_, isTorn) => {
      for (let step = 0; ; step++) {
        const machine = await machineOn('muster')
        for (const [i, image] of [v2, v1].entries()) {
          await upgrade(machine, image, i + 1)
          await machine.engine().confirm(i + 1)
        }
        if (!(await machine.isCut(step, isTorn, () => rollBack(machine, 3)))) {
          expect(step).toBeGreaterThan(9)
          return
        }
        const where = `cut in step ${step + 1}, after ${machine.steps.join(', ')}`
        const after = await machine.boot()
        expect(['v1', 'v2'], where).toContain(after.version)
        expect(after.slot, where).not.toBe('recovery')
        // The rollback must still work after the power cut.
        if (after.version === 'v1') expect((await rollBack(machine, 4)).version, where).toBe('v2')
        await machine.engine().confirm(after.version === 'v1' ? 4 : 3)
        for (let i = 0; i < 2; i++) expect((await machine.boot()).version, where).toBe('v2')
        await machine.remove()
      }
    },
  )
})

describe('updating the recovery image', () => {
  it.each([false, true].map(cut))(
    'succeeds on retry if the power fails %s a step, no matter which step',
    async (_, isTorn) => {
      for (let step = 0; ; step++) {
        const machine = await machineOn('muster')
        await upgrade(machine, v2)
        await machine.engine().confirm(1)
        if (!(await machine.isCut(step, isTorn, () => machine.engine().renewRecovery()))) {
          expect(step).toBeGreaterThan(4)
          return
        }
        const where = `cut in step ${step + 1}, after ${machine.steps.join(', ')}`
        expect(['recovery', 'v2'], where).toContain((await machine.loads('recovery'))?.name)
        expect((await machine.boot()).version, where).toBe('v2')
        expect(await machine.engine().renewRecovery(), where).toBe(true)
        expect(await machine.loads('recovery'), where).toEqual({ name: 'v2', behaviour: 'healthy' })
        await machine.remove()
      }
    },
  )
})
