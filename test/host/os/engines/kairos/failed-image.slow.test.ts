import { afterEach, describe, expect, it } from 'vitest'
import type { PreparedImage } from '../../../../../src/host/os/slot-engine.ts'
import { type Grub, imageOf, KairosTestMachine } from './machines.ts'
import { upgrade } from './upgrades.ts'

const factory = await imageOf('factory')
const v1 = await imageOf('v1')
/** This image boots, but fails the user's health check. */
const unhealthy = await imageOf('sick')
const v3 = await imageOf('v3')
const panics = await imageOf('panics', 'panics')

const machines: KairosTestMachine[] = []
afterEach(async () => {
  for (const machine of machines.splice(0)) await machine.remove()
})

async function stageAndArm(machine: KairosTestMachine, image: PreparedImage, attempt: number): Promise<void> {
  await machine.engine().stage(image)
  await machine.engine().arm({ attempt, digest: image.digest })
}

const rollBack = (machine: KairosTestMachine): Promise<void> =>
  machine.engine().rollback(1, 'the till does not answer')

const scenarios: Readonly<Record<string, (machine: KairosTestMachine) => Promise<void>>> = {
  'during its trial boot': async (machine) => {
    await upgrade(machine, unhealthy, 1)
    await rollBack(machine)
    await machine.boot()
  },
  'during its trial boot and was still running when the upgrade began': async (machine) => {
    await upgrade(machine, unhealthy, 1)
    await rollBack(machine)
  },
  'after passing its trial boot and was still running when the upgrade began': async (machine) => {
    await upgrade(machine, unhealthy, 1)
    await machine.engine().confirm(1)
    await rollBack(machine)
  },
  'before it ever booted': async (machine) => {
    await stageAndArm(machine, unhealthy, 1)
    await rollBack(machine)
  },
}

describe.each<readonly [Grub, string, boolean]>([
  ['muster', 'before', false],
  ['kairos', 'in the middle of', true],
])('with %s’s grub.cfg and a power cut %s an arbitrary step of an OS upgrade,', (grub, _, isTorn) => {
  it.each(Object.entries(scenarios))(
    'the machine never boots an earlier bad image that was rolled back %s',
    async (_scenario, prepare) => {
      for (let step = 0; ; step++) {
        const machine = await KairosTestMachine.installed(grub, v1, factory)
        machines.push(machine)
        await prepare(machine)
        const isCut = await machine.isCut(step, isTorn, () => stageAndArm(machine, v3, 2))
        const where = `cut in step ${step + 1}, after ${machine.steps.join(', ')}`
        const { slot, version } = await machine.boot()
        expect(slot, where).not.toBe('recovery')
        expect(isCut ? ['v1', 'v3'] : ['v3'], where).toContain(version)
        if (version === 'v3') await machine.engine().rollback(2, 'wanted')
        for (let i = 0; i < 3; i++) expect((await machine.boot()).version, where).toBe('v1')
        expect((await upgrade(machine, panics, 3)).version, where).toBe('v1')
        await machine.remove()
        if (!isCut) {
          expect(step).toBeGreaterThan(6)
          return
        }
      }
    },
  )
})
