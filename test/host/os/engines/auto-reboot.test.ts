/** Tests the check for auto-update services, which would reboot into a staged image outside any rollout step. */
import { expect, it, onTestFinished } from 'vitest'
import { BootcFake } from './deployments.ts'
import { FlatcarFake } from './flatcar-fake.ts'

it.each([
  ['locksmithd.service', () => new FlatcarFake()],
  ['bootc-fetch-apply-updates.timer', () => new BootcFake()],
])('staging an OS image is refused with a hint while %s could reboot the machine', async (unit, make) => {
  const machine = make()
  onTestFinished(() => machine.remove())
  machine.rebootsAutomatically = true
  const engine = await machine.engine()
  for (const operation of ['prefetch', 'stage'] as const) {
    await expect(engine[operation]?.(machine.target('v2'))).rejects.toMatchObject({
      code: 'MUSTER_E_SLOT_LATER',
      message: expect.stringContaining(unit),
      hint: expect.stringContaining(`systemctl mask --now ${unit}`),
    })
  }
  expect((await engine.status()).staged).toBeNull()
  expect(await machine.boot()).toBe('v1')
})
