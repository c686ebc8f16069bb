/** Tests a failed OS upgrade of the real Kairos, and a reset from the fallback image. */
import { constants } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { membersIn } from '../../lab/boot/rack.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { KAIROS_RESET_CONFIG, KAIROS_RESET_FILE } from '../../src/features/factory-reset/methods.ts'
import { leaveOut } from '../left-out.ts'
import { SLOW_MS, useKairosMachine } from './kairos-machine.ts'

const base = fileIn(process.env, 'KAIROS_ROOT', constants.R_OK)
if (base === null) leaveOut('the real Kairos with a bad image', 'KAIROS_ROOT')
else describe('muster on a Kairos machine', { timeout: SLOW_MS }, () => defineTests(base))

function defineTests(base: string): void {
  const machine = useKairosMachine(base)
  let initial: StatusDocument

  it('Kairos falls back to the previous OS image, and the rollout halts, if the new image’s kernel panics', async () => {
    await machine.powerOn()
    initial = await machine.untilBooted()
    const status = await machine.upgradeTo('v3')
    expect(machine.consoleOutput()).toContain('Kernel panic')
    expect(status.rollout).toMatchObject({ state: 'halted', reason: expect.stringContaining('died') })
    expect(status.nodes).toMatchObject([{ os: { slot: 'passive', version: 'v1' } }])
    expect(membersIn(status)).toEqual(membersIn(initial))
  })

  // `muster node reset` refuses to reset a cluster's only server, so the test performs that command's steps itself.
  it('a machine gets a new node ID after the Kairos boot entry `statereset` has erased its data', async () => {
    await machine.run(
      `echo ${Buffer.from(KAIROS_RESET_CONFIG).toString('base64')} | base64 -d >/${KAIROS_RESET_FILE}`,
    )
    await machine.run('touch /usr/local/data && kairos-agent bootentry --select statereset')
    await machine.run('systemd-run --on-active=1 systemctl reboot')
    const status = await machine.untilBooted()
    expect(status.self.id).not.toBe(initial.self.id)
    expect(status.nodes).toMatchObject([{ os: { slot: 'active' } }])
    expect(status.problems.filter(({ code }) => /^(disk|state|os|boot)\./.test(code))).toEqual([])
    expect(await machine.run('ls /usr/local')).not.toMatch(/^data$/m)
  })
}
