/**
 * To test the real snapd too, run as root and set SNAPD_ROOT to an unpacked snapd package.
 * test/e2e/slots/snapd.slow.test.ts uses Debian's package.
 */

import { constants } from 'node:fs'
import { fileIn } from '../../../../lab/machines/real-program.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import { leaveOut } from '../../../left-out.ts'
import { SnapFake } from './fakes.ts'
import { snapFacts } from './snap-facts.ts'
import { realSnap } from './snap-real.ts'

/** Sets up a fake snapd in which one kernel refresh was rolled back and another is waiting for a reboot. */
async function fake(): Promise<Shell> {
  const machine = new SnapFake(true)
  await machine.shell.run('snap', ['refresh', '--revision=4', 'pc-kernel'])
  await machine.boot()
  await machine.shell.run('snap', ['refresh', '--revision=2', 'pc-kernel'])
  // snapd keeps responding for a few seconds after a refresh.
  machine.isGoingDown = false
  await machine.remove()
  return machine.shell
}

snapFacts('the fake snapd', fake)
const unpacked = fileIn(process.env, 'SNAPD_ROOT', constants.R_OK)
if (unpacked !== null) snapFacts('the snapd of SNAPD_ROOT', async () => realSnap(unpacked))
else
  leaveOut(
    'the real snapd reports the running kernel, the next trial kernel, and the reason for the last rollback',
    'SNAPD_ROOT',
  )
