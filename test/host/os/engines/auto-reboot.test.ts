/** They reboot into an image as soon as it is staged, outside any turn. */
import { expect, it } from 'vitest'
import { BootcFake } from './deployments.ts'
import { FlatcarFake } from './flatcar-fake.ts'

it.each([
  ['locksmithd.service', () => new FlatcarFake()],
  ['bootc-fetch-apply-updates.timer', () => new BootcFake()],
])('nothing is staged beside %s, and that is said before anybody’s turn', async (unit, make) => {
  const machine = make()
  try {
    machine.isImpatient = true
    const engine = await machine.engine()
    for (const verb of ['prefetch', 'stage'] as const) {
      await expect(engine[verb]?.(machine.target('v2'))).rejects.toMatchObject({
        code: 'MUSTER_E_SLOT_LATER',
        message: expect.stringContaining(unit),
        hint: expect.stringContaining(`systemctl mask --now ${unit}`),
      })
    }
    expect((await engine.status()).staged).toBeNull()
    expect(await machine.boot()).toBe('v1')
  } finally {
    await machine.remove()
  }
})
