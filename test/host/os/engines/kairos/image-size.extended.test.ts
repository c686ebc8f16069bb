// @module-tag e2fsprogs
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import type { PreparedImage } from '../../../../../src/host/os/slot-engine.ts'
import { imageBuilder, KairosTestMachine } from './machines.ts'
import { cutInEveryStep, upgrade } from './upgrades.ts'

const MIB = 2 ** 20
const buildImage = imageBuilder()
let small: PreparedImage
let slotSized: PreparedImage
let panics: PreparedImage
let tooLarge: PreparedImage
beforeAll(async () => {
  small = await buildImage('small')
  slotSized = await buildImage('slot-sized', 'healthy', 1_024)
  panics = await buildImage('panics', 'panics')
  tooLarge = await buildImage('v1', 'healthy', 2_048)
})

/** Returns a machine with slots of 1 MiB. */
async function machineWith(active: PreparedImage, ignoresLabel = true): Promise<KairosTestMachine> {
  const machine = await KairosTestMachine.installed('muster', active, small)
  onTestFinished(() => machine.remove())
  return Object.assign(machine, { capacity: 7 * MIB, ignoresLabel })
}

it('an image that is larger than a slot is refused with both sizes, although the partition has room for it', async () => {
  const machine = await machineWith(small)
  await expect(machine.engine().stage(tooLarge)).rejects.toThrow('has 2 MiB, but a slot holds only 1 MiB')
  expect(machine.steps).toEqual([])
})

it('an image that fills its slot exactly can be followed by another such image', async () => {
  const machine = await machineWith(slotSized, false)
  const next = await buildImage('next', 'healthy', 1_024)
  expect((await upgrade(machine, next)).version).toBe('next')
  await machine.engine().confirm(1)
  expect((await upgrade(machine, slotSized, 2)).version).toBe('slot-sized')
})

describe('a machine whose running image is too large to be copied', () => {
  it('can be upgraded to a smaller image, and again after that', async () => {
    const machine = await machineWith(tooLarge)
    expect((await upgrade(machine, slotSized)).version).toBe('slot-sized')
    await machine.engine().confirm(1)
    expect((await upgrade(machine, small, 2)).version).toBe('small')
    expect((await machine.loads('passive'))?.name).toBe('slot-sized')
  })

  it('falls back to the large image if the smaller image fails', async () => {
    const machine = await machineWith(tooLarge)
    expect(await upgrade(machine, panics)).toEqual({ slot: 'passive', version: 'v1' })
    expect((await upgrade(machine, slotSized, 2)).version).toBe('slot-sized')
  })

  it('boots and can be upgraded after a power cut at any step', async () => {
    await cutInEveryStep(() => machineWith(tooLarge), { image: slotSized, good: slotSized, isTorn: true })
  })

  it('boots and can be upgraded after a power cut at any step of the attempt that follows a fallback', async () => {
    const afterFallback = async (): Promise<KairosTestMachine> => {
      const machine = await machineWith(tooLarge)
      await upgrade(machine, panics, 0)
      return machine
    }
    await cutInEveryStep(afterFallback, { image: slotSized, good: slotSized, isTorn: true })
  })

  it('is told to roll back first if its initrd needs the slot’s label, and can then be upgraded', async () => {
    const machine = await machineWith(small, false)
    machine.capacity = null
    await upgrade(machine, tooLarge)
    await machine.engine().confirm(1)
    machine.capacity = 7 * MIB
    await expect(machine.engine().checkSize(tooLarge.digest, tooLarge.size)).resolves.toBeUndefined()

    const next = await buildImage('next')
    await expect(upgrade(machine, next, 2)).rejects.toMatchObject({
      hint: expect.stringContaining('muster rollout rollback'),
    })
    await machine.engine().rollback(1, 'too large')
    await machine.boot()
    expect((await upgrade(machine, next, 2)).version).toBe('next')
  })
})
