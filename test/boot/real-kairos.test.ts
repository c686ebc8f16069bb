/** Tests the first boot and an OS upgrade of the real Kairos. */
import { constants } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { membersIn } from '../../lab/boot/rack.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { leaveOut } from '../left-out.ts'
import { SLOW_MS, SPARE_GIB, useKairosMachine } from './kairos-machine.ts'

const base = fileIn(process.env, 'KAIROS_ROOT', constants.R_OK)
if (base === null) leaveOut('the real Kairos', 'KAIROS_ROOT')
else describe('muster on a Kairos machine', { timeout: SLOW_MS }, () => defineTests(base))

function defineTests(base: string): void {
  const machine = useKairosMachine(base)
  let initial: StatusDocument

  it('the first boot with a `p2p:` block in the Kairos cloud-config forms a single-node cluster', async () => {
    await machine.powerOn()
    initial = await machine.untilBooted()
    expect(initial.nodes).toMatchObject([
      {
        name: expect.stringMatching(/^shop-[0-9a-f]{4}$/),
        role: 'server',
        os: { slot: 'active', version: 'v1' },
      },
    ])
    expect(initial.problems.filter(({ code }) => /^(disk|state|os)\./.test(code))).toEqual([])
    const freeKiB = Number(await machine.run('df --output=avail /usr/local | tail -n 1'))
    expect(freeKiB).toBeGreaterThan((SPARE_GIB - 1) * 2 ** 20)
  })

  it('an OS upgrade runs the before-upgrade and after-upgrade-chroot hooks of the Kairos cloud-config', async () => {
    const status = await machine.upgradeTo('v2')
    expect(status.rollout).toMatchObject({ state: 'done', reason: null })
    expect(status.nodes).toMatchObject([{ os: { slot: 'active', version: 'v2' } }])
    expect(membersIn(status)).toEqual(membersIn(initial))
    expect(machine.consoleOutput()).toMatch(/^stage before-upgrade\s.*^stage after-upgrade-chroot in v2\s/ms)
  })
}
