/** Helpers that upgrade a simulated Kairos machine, and check that it survives a power cut at each step. */
import { expect } from 'vitest'
import type { PreparedImage } from '../../../../../src/host/os/slot-engine.ts'
import type { KairosTestMachine, Running } from './machines.ts'

export async function upgrade(
  machine: KairosTestMachine,
  image: PreparedImage,
  attempt = 1,
): Promise<Running> {
  await machine.engine().stage(image)
  await machine.engine().arm({ attempt, digest: image.digest })
  return machine.boot()
}

/**
 * Cuts the power at each step of an upgrade, each time on a new machine. The machine must then boot a working image,
 * and must still be upgradable to `good`.
 * @param isTorn whether the interrupted step is half done
 */
export async function cutInEveryStep(
  install: () => Promise<KairosTestMachine>,
  {
    image,
    good,
    isTorn,
  }: { readonly image: PreparedImage; readonly good: PreparedImage; readonly isTorn: boolean },
): Promise<void> {
  for (let step = 0; ; step++) {
    const machine = await install()
    if (!(await machine.isCut(step, isTorn, () => upgrade(machine, image)))) {
      expect(step).toBeGreaterThan(9)
      return
    }
    const where = `cut in step ${step + 1}, after ${machine.steps.join(', ')}`
    const after = await machine.boot()
    // The interrupted step may already have scheduled the trial boot.
    const allowed = image === good ? ['v1', good.version] : ['v1']
    expect(allowed, where).toContain(after.version)
    expect(after.slot, where).not.toBe('recovery')
    const status = await machine.engine().status()
    expect(status.booted.slot, where).toBe(after.slot)
    if (after.version === good.version) {
      expect(status.trial?.isBooted, where).toBe(true)
      await machine.engine().confirm(1)
    } else {
      // The upgrade must still work after the power cut.
      expect((await upgrade(machine, good, 2)).version, where).toBe(good.version)
      await machine.engine().confirm(2)
    }
    for (let i = 0; i < 3; i++) expect((await machine.boot()).version, where).toBe(good.version)
    await machine.remove()
  }
}
