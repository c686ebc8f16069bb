/**
 * Tests the image of `muster image build` on a machine that hangs, loses its clock and loses partitions. The tests
 * share one machine, because each Debian boot takes minutes. MUSTER_BOOT_DISK names a prebuilt disk with the same
 * cloud-config and files.
 */
import { globSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it, onTestFailed, vi } from 'vitest'
import { SerialLogin } from '../../lab/boot/login.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { TOKEN } from '../config/config-files.ts'

vi.setConfig({ testTimeout: 3_600_000, hookTimeout: 3_600_000 })

const PASSWORD = 'only-a-test'
const CONFIG = `#cloud-config
users:
  - {name: anna, sudo: "ALL=(ALL) NOPASSWD:ALL", plain_text_passwd: ${PASSWORD}, lock_passwd: false}
image: {files: files}
muster:
  token: ${TOKEN}
  distribution: {kind: none}
`
/** The machine has a watchdog, no network interface, and a clock that resets to 2010 after each power cut. */
const DEVICES = ['-device', 'i6300esb', '-rtc', 'base=2010-01-01']

let directory: string
let machine: QemuMachine
let login: SerialLogin
let offsets: ReadonlyMap<string, number>

async function built(): Promise<string> {
  for (const [path, text] of Object.entries(SerialLogin.FILES)) {
    mkdirSync(dirname(join(directory, 'files', path)), { recursive: true })
    writeFileSync(join(directory, 'files', path), text)
  }
  writeFileSync(join(directory, 'shop.yaml'), CONFIG, { mode: 0o600 })
  const [node, ...muster] = (await buildMuster()).muster
  const env = { MUSTER_CONTEXTS: join(directory, 'contexts.yaml') }
  await execa(node, [...muster, 'image', 'build', 'shop.yaml', '--output', 'disk.img'], {
    cwd: directory,
    env,
  })
  return join(directory, 'disk.img')
}

beforeAll(async () => {
  directory = mkdtempSync('/var/tmp/muster-recovery-')
  const disk = process.env.MUSTER_BOOT_DISK ?? (await built())
  const table: { partitiontable: { partitions: { name: string; start: number }[] } } = JSON.parse(
    (await execa('sfdisk', ['--json', disk])).stdout,
  )
  offsets = new Map(table.partitiontable.partitions.map(({ name, start }) => [name, start * 512]))
  login = await SerialLogin.at(join(directory, 'login'))
  const devices = [...DEVICES, ...login.devices]
  machine = await QemuMachine.on(directory, disk, { memoryMiB: 1_024, diskGiB: 12, devices })
})
afterAll(async () => {
  await machine?.[Symbol.asyncDispose]()
  login?.[Symbol.dispose]()
  rmSync(directory, { recursive: true, force: true })
})

/** Overwrites the beginning of a partition, while the machine is off. */
async function destroy(partition: string, bytes: number): Promise<void> {
  const [disk = ''] = globSync(join(directory, 'machine-*/disk.qcow2'))
  await execa('qemu-io', ['-c', `write -P 0 ${offsets.get(partition)} ${bytes}`, disk])
}

/** @returns what the console has shown since this call */
function watchConsole(): () => string {
  const from = machine.console.length
  onTestFailed(() => void process.stderr.write(machine.console.slice(-8_000)))
  return () => machine.console.slice(from)
}

const slotsIn = (shown: string): string =>
  [...shown.matchAll(/\] Command line: .*?\/cOS\/(\w+)\.img/g)].map(([, slot]) => slot).join(' ')

const recoveryScreen = async (): Promise<string> =>
  (await login.logIn('anna', PASSWORD, /RECOVERY:/)).replace(/\s+/g, ' ')

const COUNTS = 'grep -a muster_ /run/initramfs/cos-state/boot_assessment'
const STATUS = 'systemctl start muster; muster status'
let identity: string

it('the OS image boots without a network and enables the watchdog', async () => {
  watchConsole()
  await machine.powerOn()
  await login.logIn('anna', PASSWORD)
  expect(await login.run(`systemctl start muster; ${COUNTS}`)).toBe('')
  expect(await login.run('muster doctor')).toContain('watchdog: i6300ESB timer')
  identity = await login.run('md5sum </usr/local/muster/identity')
})

it('the watchdog resets the machine when its kernel hangs', async () => {
  const shown = watchConsole()
  await login.run('date -s 2031-05-05T12:00Z; systemctl stop muster-boot; sync')
  login.type('echo 0 >/proc/sys/kernel/panic; echo c >/proc/sysrq-trigger')
  await expect.poll(() => slotsIn(shown()), { timeout: 1_800_000 }).toBe('active')
  expect(shown()).toContain('end Kernel panic')
  await machine.cutPower()
})

it('the recovery system repairs an erased superblock of the persistent partition, and the machine then boots normally with the same node identity', async () => {
  const shown = watchConsole()
  await destroy('persistent', 4_096)
  await machine.powerOn()
  await expect.poll(() => slotsIn(shown()), { timeout: 3_000_000 }).toBe('active active recovery active')
  expect(shown()).toContain('slots: there is no partition COS_PERSISTENT')
  expect(shown()).toContain('recovery: COS_PERSISTENT is repaired')
  login.discardOutput()
  await login.logIn('anna', PASSWORD)
  expect(await login.run('md5sum </usr/local/muster/identity')).toBe(identity)
  expect(await login.run('date -u +%F')).toBe('2031-05-05')
  expect(await login.run(`systemctl start muster; ${COUNTS}`)).toBe('')
})

it('a machine boots the recovery system with its node identity intact if its normal boot repeatedly times out', async () => {
  const shown = watchConsole()
  // Set the boot counters as if two boots had hung, and the recovery system had already requested a retry.
  const counts = '# GRUB Environment Block\\nmuster_active=2\\nmuster_stood_in=recovery\\n'
  await login.run('cd /run/initramfs/cos-state; mount -o remount,rw .; echo 3 >/oem/boot-deadline')
  await login.run(`printf '${counts}' | dd of=boot_assessment conv=notrunc; mount -o remount,ro .; sync`)
  await machine.cutPower()
  await machine.powerOn()
  const screen = await recoveryScreen()
  expect(shown()).toContain('this system did not come up in time')
  expect(slotsIn(shown())).toBe('active recovery')
  expect(screen).toMatch(/this machine is in recovery.*muster boot restore/)
  expect(await login.run('md5sum </usr/local/muster/identity')).toBe(identity)
  expect(await login.run(STATUS)).toContain('this machine is in recovery')
  expect(await login.run('muster boot restore --yes')).toContain('the active system was reinstalled')
})

it('if the OEM and persistent partitions are destroyed, the recovery system still allows a login and reports both partitions as damaged', async () => {
  const shown = watchConsole()
  const counts = '# GRUB Environment Block\\nmuster_active=3\\nmuster_stood_in=recovery\\n'
  await login.run('mount /dev/disk/by-label/COS_STATE /mnt')
  await login.run(`printf '${counts}' | dd of=/mnt/boot_assessment conv=notrunc; umount /mnt`)
  await machine.cutPower()
  await destroy('oem', 64 * 1024 ** 2)
  await destroy('persistent', 200 * 1024 ** 2)
  await machine.powerOn()
  const screen = await recoveryScreen()
  expect(slotsIn(shown())).toBe('recovery')
  expect(screen).toContain('COS_OEM is damaged, COS_PERSISTENT is damaged')
  expect(screen).toContain('`e2fsck /dev/vda6`')
})
