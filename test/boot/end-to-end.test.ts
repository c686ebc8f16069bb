/**
 * Follows the tutorial as a non-root user, from installation to an OS upgrade and a fallback. The machine is the lab's
 * awkward PC, with Windows on its NVMe disk. It gets a static address on an isolated LAN with a DHCP server. To finish
 * within an hour without KVM, the test uses one machine, no Kubernetes, and the kernel for virtual machines.
 */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect } from 'vitest'
import { parseDocument } from 'yaml'
import { AWKWARD_PC, OTHER_SYSTEM_STARTED, OtherDisk } from '../../lab/boot/awkward-pc.ts'
import { InstallLan } from '../../lab/boot/install-lan.ts'
import { Laptop, USER } from '../../lab/boot/laptop.ts'
import { buildMuster } from '../../lab/boot/muster-build.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { makeWindowsDisk } from '../../lab/boot/windows-disk.ts'
import { until } from '../../lab/machines/until.ts'
import { fillPlaceholders } from '../../lab/manual/pages.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { useSharedDirectory } from '../directories.ts'
import { SCENARIO, SHOP_FILE } from './end-to-end-script.ts'
import { stepsOf } from './steps.ts'

/** The directory that keeps the terminal log, the console log and the screenshots after the run. */
const RECORDS = join(import.meta.dirname, '../../dist/end-to-end')
const ADDRESS = '192.0.2.11'
const STEP_MS = 3_600_000
/** Polls rarely, because each poll competes with QEMU for the CPU. */
const LONG_WAIT = { timeoutMs: STEP_MS, everyMs: 30_000 }
const SSH = `ssh -o BatchMode=yes -o StrictHostKeyChecking=accept-new ${ADDRESS}`

const directory = useSharedDirectory('/var/tmp')
let lan: InstallLan
let laptop: Laptop
let machine: QemuMachine
let otherDisk: OtherDisk

beforeAll(async () => {
  rmSync(RECORDS, { recursive: true, force: true })
  mkdirSync(RECORDS, { recursive: true })
  laptop = await Laptop.with((await buildMuster()).deb, directory, join(RECORDS, 'laptop.txt'))
  lan = await InstallLan.of(directory, 1)
  otherDisk = await OtherDisk.in(directory)
  machine = await QemuMachine.on(directory, await makeWindowsDisk(join(directory, 'windows.img'), 64e9), {
    ...AWKWARD_PC,
    hasBasicCpu: true,
    rebootsCold: true,
    memoryMiB: 1_536,
    diskGiB: null,
    networkOf: lan.pid,
    devices: [...otherDisk.device, ...lan.nicArguments(1)],
  })
}, STEP_MS)
afterAll(async () => {
  writeFileSync(join(RECORDS, 'console.txt'), machine?.console ?? '')
  await machine?.[Symbol.asyncDispose]()
  await lan?.[Symbol.asyncDispose]()
  laptop?.[Symbol.dispose]()
})

const step = stepsOf(STEP_MS)

const status = async (): Promise<StatusDocument> =>
  JSON.parse(await laptop.shell('muster --cluster shop-12 status --json'))

const whenReady = (): Promise<StatusDocument> =>
  until(
    'the machine is ready',
    async () => {
      const seen = await status()
      return seen.nodes.every(({ stage, os }) => stage === 'ready' && os.slot !== null) && seen
    },
    LONG_WAIT,
  )

const overSsh = (command: string): Promise<string> =>
  until('a login', () => laptop.shell(`${SSH} '${command}'`), LONG_WAIT)

/** Cuts the power, and waits until muster's GRUB counts down again. */
async function powerCycle(): Promise<void> {
  await machine.cutPower()
  const from = machine.console.length
  await machine.powerOn()
  const greeting = new RegExp(`Press Esc|${OTHER_SYSTEM_STARTED}`)
  const shown = await until('GRUB', () => greeting.exec(machine.console.slice(from))?.[0], {
    timeoutMs: STEP_MS,
  })
  expect(shown).toBe('Press Esc')
}

/** Rebuilds the image, and returns the rollout when the upgrade to that image has ended. */
async function rebuildAndUpgrade(): Promise<StatusDocument['rollout']> {
  const [rebuild = '', upgrade = ''] = SCENARIO.upgrade.text.split(' && ')
  await build(rebuild)
  await laptop.type(`${upgrade} --accept-downtime --health-deadline 1h --yes`)
  const isOver = async () => {
    const { rollout } = await status()
    return ['done', 'halted'].includes(rollout?.state ?? '') && rollout
  }
  return until('the end of the rollout', isOver, LONG_WAIT)
}

/** Returns the documented machines.yaml with an account and a static address. */
function shopFile(token: string, sshKey: string): string {
  const file = parseDocument(fillPlaceholders(SHOP_FILE, { 'muster1…': token }))
  file.setIn(['muster', 'distribution'], { kind: 'none' })
  file.set('image', { virtual: true })
  file.set('users', [{ name: USER, sudo: 'ALL=(ALL) NOPASSWD:ALL', ssh_authorized_keys: [sshKey] }])
  const nic = { match: { macaddress: InstallLan.interfaceOf(1) }, addresses: [`${ADDRESS}/24`] }
  file.set('network', { version: 2, ethernets: { one: nic } })
  return file.toString({ defaultStringType: 'QUOTE_DOUBLE', defaultKeyType: 'PLAIN' })
}

/** Builds the image. The laptop leaves the isolated LAN for the build, which needs the Debian mirror. */
async function build(line: string): Promise<string> {
  laptop.pluggedInto = null
  const shown = await laptop.type(`${line} --one-machine`)
  laptop.pluggedInto = lan.pid
  return shown
}

step('`image build` creates an OS image and an operator key that belong to the invoking user', async () => {
  const shown = await laptop.type(fillPlaceholders(SCENARIO.newToken.text, { '--expect 3': '--expect 1' }))
  const sshKey = await laptop.shell('ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/id_ed25519 && cat ~/.ssh/*.pub')
  await laptop.shell('umask 077 && cat >machines.yaml', shopFile(/muster1\w+/.exec(shown)?.[0] ?? '', sshKey))
  expect(await build(SCENARIO.build.text)).toContain('.config/muster/shop-12.pem')
  expect(await laptop.shell(`find . ! -user ${USER}`)).toBe('')
})

step(
  '`image serve` asks before erasing a machine’s Windows disk, and reports when that machine has joined the cluster',
  async () => {
    await using serving = laptop.startCommand(SCENARIO.serve.text)
    await serving.until('switch the machines on')
    await machine.powerOn()
    await machine.waitForOutput('where `muster image serve` runs')
    await otherDisk.makeBootable(join(directory, 'home', USER, 'shop-12.img'))
    await machine.screenshot(join(RECORDS, 'waiting.png'))
    await serving.answer(`Windows on nvme0n1 (64 GB, ${AWKWARD_PC.nvmeSerial}). Delete it?`, 'y')
    await serving.until('Installed.')
    await serving.until('muster --cluster shop-12 status')
    expect(serving.text).toMatch(new RegExp(`${ADDRESS} +is in the cluster`))
    expect(await serving.end()).toBe(0)
  },
)

step(
  'after `image serve` has installed a machine, remote `muster status` works with no more setup',
  async () => {
    const { nodes } = await whenReady()
    const version = expect.stringMatching(/^20\d\d\.\d\d\.\d\d-\d{4}$/)
    expect(nodes).toMatchObject([{ role: 'server', os: { slot: 'active', version } }])
    expect(await laptop.type('muster --cluster shop-12 status')).toContain(nodes[0]?.name)
    expect(await laptop.shell(`find . ! -user ${USER}`)).toBe('')
  },
)

step(
  'a machine that was installed over the network accepts an SSH login, and has Secure Boot enabled',
  async () => {
    const login = `${SSH} 'id -un && cat /sys/kernel/security/lockdown && sudo dmesg | grep -i "secure boot"'`
    const shown = await until('a login', () => laptop.type(login), LONG_WAIT)
    expect(shown).toMatch(new RegExp(`^${USER}$[\\s\\S]*Secure boot enabled`, 'm'))
    expect(machine.console).not.toMatch(/FAILED|ordering cycle/)
    await machine.screenshot(join(RECORDS, 'installed.png'))
  },
)

step(
  'the PC has a TPM, less low memory than a slot needs, and a serial console at 115,200 baud',
  async () => {
    expect(machine.console).toContain('ACPI: TPM2')
    const slotBytes = Number(await overSsh('sudo stat -c %s /run/initramfs/cos-state/cOS/active.img'))
    expect(slotBytes).toBeGreaterThan(AWKWARD_PC.lowMemoryMiB * 2 ** 20)
    expect(await overSsh('sudo stty -F /dev/ttyS0 speed')).toBe('115200')
  },
)

step('the machine ignores its lid and its sleep key, and refuses to suspend', async () => {
  const logind = 'org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager'
  expect(await overSsh(`busctl get-property ${logind} HandleLidSwitch HandleSuspendKey`)).toBe(
    's "ignore"\ns "ignore"',
  )
  await machine.press('sleep')
  expect(await overSsh('sudo systemctl start suspend.target 2>&1 || true')).toContain('masked')
})

step(
  'after a power cut, the machine boots muster instead of its other disk, despite stray serial bytes',
  async () => {
    await powerCycle()
    machine.sendSerial('x\r\n')
    expect((await whenReady()).nodes).toMatchObject([{ os: { slot: 'active' } }])
  },
)

step('a machine keeps its name, ID and user files after an upgrade to a rebuilt OS image', async () => {
  const [before] = (await status()).nodes
  await laptop.shell(`${SSH} 'echo kept >note'`)
  expect(await rebuildAndUpgrade()).toMatchObject({ state: 'done' })
  const [after] = (await whenReady()).nodes
  expect(after).toMatchObject({ id: before?.id, name: before?.name, os: { slot: 'active' } })
  expect(after?.os?.version).not.toBe(before?.os?.version)
  expect(await overSsh('cat note')).toBe('kept')
  await laptop.type('muster --cluster shop-12 status')
  await machine.screenshot(join(RECORDS, 'upgraded.png'))
})

step('the machine falls back to its previous system if an upgrade cannot boot', async () => {
  const [before] = (await status()).nodes
  const file = parseDocument(await laptop.shell('cat machines.yaml'))
  file.setIn(['image', 'kernel_args'], ['init=/bin/false'])
  await laptop.shell('cat >machines.yaml', file.toString())
  expect(await rebuildAndUpgrade()).toMatchObject({ state: 'halted' })
  expect((await whenReady()).nodes).toMatchObject([{ os: { slot: 'passive', version: before?.os?.version } }])
  expect(await overSsh('cat note')).toBe('kept')
})

step('the machine also boots without a serial port', async () => {
  await machine.cutPower()
  machine.hasSerialPorts = false
  await machine.powerOn()
  await whenReady()
  expect(await overSsh('sudo cat /sys/class/tty/ttyS0/type')).toBe('0')
  expect(await overSsh('systemctl is-system-running --wait || systemctl --failed')).toBe('running')
  await machine.screenshot(join(RECORDS, 'without-serial-port.png'))
})
