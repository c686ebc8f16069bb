/**
 * Measures how much disk encryption delays muster's start after a power cut of two machines that unlock each other. The
 * guests' clocks are slowed, so that the emulated CPUs appear about as fast as a small PC. `npm run lab -- cold-start`
 * needs root, two idle cores and about 40 minutes.
 */
import { execa } from 'execa'
import { installMissing } from '../machines/packages.ts'
import { BUNDLED } from './built-disk.ts'
import { type EncryptedMachine, EncryptedSite } from './encrypted-site.ts'
import { SlowTime } from './slow-time.ts'

const STARTS = 3
const STARTED = 'systemctl show -P ExecMainStartTimestampMonotonic muster'
const time = new SlowTime(10)

/** Returns a script that times `muster --help` in milliseconds, to compare a guest's speed with the host's. */
const timed = (muster: string): string =>
  `${muster} --help >/dev/null; from=$(date +%s%3N); ${muster} --help >/dev/null; echo $(($(date +%s%3N) - from))`

/** @returns the seconds from the kernel's start to muster's */
async function start(box: EncryptedMachine): Promise<string> {
  await box.powerOn()
  await box.waitForOutput('login:')
  await box.until(`[ $(${STARTED}) != 0 ]`)
  return (Number(await box.run(STARTED)) / 1e6).toFixed(1)
}

async function measure(site: EncryptedSite, image: string, names: string[], isSetUp: string): Promise<void> {
  const boxes: EncryptedMachine[] = []
  for (const name of names) boxes.push(await site.install(name, image, { time }))
  const all = <T>(action: (box: EncryptedMachine) => Promise<T>): Promise<T[]> =>
    Promise.all(boxes.map(action))
  await all(start)
  await all((box) => box.until(`sleep 2; ${isSetUp} && sync`))
  for (let count = 0; count < STARTS; count++)
    console.log(`${image}: muster starts after ${(await all(start)).join(' and ')} s`)
  await all((box) => box.run('systemctl stop muster'))
  console.log(`muster --help takes ${(await all((box) => box.run(timed('muster')))).join(' and ')} ms there`)
  await all((box) => box.qemu.cutPower())
}

await installMissing('boot', console.error)
await using site = await EncryptedSite.start()
site.mask('cloud-init.target', 'muster-screen.service', 'systemd-timesyncd.service')
await site.build('encrypted', 2, { disk_encryption: true })
await site.build('plain', 2, {})
await measure(site, 'encrypted', ['a', 'b'], 'muster disk check')
await measure(site, 'plain', ['c'], 'true')
console.log(`and ${(await execa('sh', ['-c', timed('"$@"'), 'sh', ...BUNDLED])).stdout} ms on this computer`)
