/**
 * Tests unattended installation from the disk of `muster image make`, up to the first boot of the installed system.
 * from-zero.test.ts covers what follows.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { gatherParts } from '../../lab/boot/disk.ts'
import { InstallLan, uefi } from '../../lab/boot/install-lan.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { makeSmallSystem } from '../../lab/boot/small-system.ts'
import { makeWindowsDisk } from '../../lab/boot/windows-disk.ts'
import { until } from '../../lab/machines/until.ts'
import { type CommandResult, run } from '../cli/run.ts'
import { TOKEN } from '../config/config-files.ts'

const PARENT = '/var/tmp'
const IS_UP = 'the system of the disk is up'
const NIC = '52:54:00:00:00:07'
const MIB = 1024 * 1024

let directory: string
let system: string
let image: string

beforeAll(async () => {
  directory = mkdtempSync(join(PARENT, 'muster-install-'))
  system = await makeSmallSystem(await gatherParts(directory))
  image = await makeImage('shop')
})
afterAll(() => rmSync(directory, { recursive: true, force: true }))

async function makeImage(name: string): Promise<string> {
  const config = join(directory, 'shop.yaml')
  writeFileSync(config, `#cloud-config\nmuster: {token: ${TOKEN}, distribution: {kind: none}}\n`, {
    mode: 0o600,
  })
  const path = join(directory, `${name}.img`)
  const made = await run(['image', 'make', system, config, '--output', path])
  expect(made.code, made.stderr).toBe(0)
  return path
}

const makeStick = (to: string, ...more: readonly string[]): Promise<CommandResult> =>
  run(['image', 'stick', image, to, ...more])

async function stickFor(name: string, ...more: readonly string[]): Promise<string> {
  const stick = join(directory, `${name}-stick.img`)
  const { code, stderr } = await makeStick(stick, ...more)
  expect(code, stderr).toBe(0)
  return stick
}

async function zeros(name: string, size: string): Promise<string> {
  const path = join(directory, `${name}.img`)
  await execa('truncate', ['-s', size, path])
  return path
}

/** Creates a machine with a copy of this disk, and with the USB stick first in the boot order. */
const machineWith = (disk: string, stick: string, more: readonly string[] = []): Promise<QemuMachine> =>
  QemuMachine.on(directory, disk, {
    memoryMiB: 512,
    diskGiB: null,
    hasScreen: true,
    devices: [
      ...['-drive', `if=none,id=stick,file=${stick},format=raw,readonly=on`],
      ...['-device', 'virtio-blk-pci,drive=stick,bootindex=0'],
      ...['-netdev', 'hubport,id=nothing,hubid=0', '-device', `virtio-net-pci,netdev=nothing,mac=${NIC}`],
      ...more,
    ],
  })

const onScreen = (machine: QemuMachine, text: string): Promise<unknown> =>
  until(text, () => machine.console.includes(text), {
    timeoutMs: 600_000,
    describe: () => machine.console.slice(-3_000),
  })

it('the USB installer starts over if a power cut interrupts the installation on a blank disk, and the installed system then boots', async () => {
  await using machine = await machineWith(await zeros('blank', '2G'), await stickFor('blank'))
  await machine.powerOn()
  await onScreen(machine, ' %')
  await machine.cutPower()
  expect(machine.console).not.toContain('Installed.')
  await machine.powerOn()
  await onScreen(machine, 'Installed.')
  expect(machine.console.match(/Installing on/g)).toHaveLength(2)
  await onScreen(machine, IS_UP)
})

it('the installer overwrites a disk that has data without confirmation only if --wipe names the machine', async () => {
  const photos = await zeros('photos', '2G')
  await execa('mke2fs', ['-q', '-F', '-t', 'ext4', '-L', 'photos', photos])
  {
    await using machine = await machineWith(photos, await stickFor('usual'))
    await machine.powerOn()
    await onScreen(machine, `--wipe ${NIC}`)
    expect(machine.console).toMatch(/vd. has ext4 photos\./)
    await machine.cutPower()
    expect(await machine.isUntouched(photos)).toBe(true)
  }
  await using machine = await machineWith(photos, await stickFor('named', '--wipe', NIC))
  await machine.powerOn()
  await onScreen(machine, IS_UP)
})

it('the installer prompts on the machine’s screen, and erases Windows only after confirmation', async () => {
  const windows = await makeWindowsDisk(join(directory, 'windows.img'), 2e9)
  await using machine = await machineWith(windows, await stickFor('asking'))
  await machine.powerOn()
  /** Waits for the prompt, which shows that the console accepts input. Then types `keys` and waits for `then`. */
  const answers = async (prompt: string, keys: string, then: string): Promise<void> => {
    await machine.waitForOutput(prompt, Math.max(0, machine.console.length - 2 * prompt.length))
    const from = machine.console.length
    await machine.type(keys)
    await machine.waitForOutput(then, from)
  }
  await answers('(2 GB). Delete it? [y/N]', 'z\n', 'Type y or n')
  await answers('(2 GB). Delete it? [y/N]', '\n', 'the answer was no')
  expect(machine.console).toMatch(/Windows on vd. \(2 GB\)/)
  expect(machine.console).not.toContain('Installing')
  await answers('rescan its disks.', '\n', 'Microsoft reserved partition')
  await answers('(2 GB). Delete it? [y/N]', 'y\n', IS_UP)
})

it('a USB installer made with --wipe reinstalls a machine only once, even if the stick stays first in the boot order', async () => {
  await using machine = await machineWith(image, await stickFor('anew', '--wipe', NIC))
  await machine.powerOn()
  await onScreen(machine, IS_UP)
  expect(machine.console.match(/Installed\./g)).toHaveLength(1)
})

it('the installer reports a disk that is too small, and does not write to it', async () => {
  const small = await zeros('small', '512M')
  await using machine = await machineWith(small, await stickFor('small'), uefi(directory))
  await machine.powerOn()
  await onScreen(machine, 'No disk is large enough')
  await machine.cutPower()
  expect(await machine.isUntouched(small)).toBe(true)
})

/** Inverts one byte of the boot loader in the disk image. A second call restores the byte. */
async function corrupt(): Promise<void> {
  const file = await open(image, 'r+')
  const { buffer } = await file.read(Buffer.alloc(1), 0, 1, MIB)
  await file.write(
    buffer.map((byte) => ~byte),
    0,
    1,
    MIB,
  )
  await file.close()
}

async function switchedOn(lan: InstallLan, disk: string, devices: readonly string[]): Promise<QemuMachine> {
  const hardware = { memoryMiB: 512, diskGiB: null, networkOf: lan.pid, devices }
  const machine = await QemuMachine.on(directory, disk, hardware)
  await machine.powerOn()
  return machine
}

it('`image serve` installs the OS on BIOS and UEFI machines in a LAN that already has a DHCP server', async () => {
  await using lan = await InstallLan.of(directory, 3)
  await using laptop = await lan.serve(image, '--allow-any-blank')
  const disk = await zeros('empty', '2G')
  const outputFor = (number: number): string =>
    laptop.text
      .split('\n')
      .filter((line) => line.startsWith(InstallLan.interfaceOf(number)))
      .join('\n')

  await corrupt()
  await using old = await switchedOn(lan, disk, [...lan.machine(3, 'BIOS'), '-cpu', 'qemu32'])
  await using bios = await switchedOn(lan, disk, lan.machine(1, 'BIOS'))
  const broken = 'The image does not arrive intact'
  await laptop.until(broken)
  expect(bios.console).toContain(broken)
  await corrupt()
  await using uefi = await switchedOn(lan, disk, lan.machine(2, 'UEFI'))
  // The BIOS machine boots from the network again, and the network boot loader then starts the installed disk.
  await Promise.all([bios, uefi].map((machine) => onScreen(machine, IS_UP)))
  expect(uefi.console).toContain('starting Boot4D55 "muster"')
  expect(old.console).toContain('the system is for x86-64')
  await old.cutPower()
  expect(await old.isUntouched(disk)).toBe(true)
  expect(await laptop.end()).toBe(0)
  for (const number of [1, 2])
    expect(outputFor(number)).toMatch(
      /is requesting a network boot[\s\S]*Installing on vda[\s\S]* 9\d %[\s\S]*Installed\./,
    )
  expect(outputFor(3)).toContain('has a CPU or firmware type that the image does not support')
})

it('`image serve` installs a rack of blank machines after one confirmation', async () => {
  await using lan = await InstallLan.of(directory, 2)
  await using laptop = await lan.serveAtTerminal(image)
  const disk = await zeros('rack', '2G')
  await using first = await switchedOn(lan, disk, lan.machine(1, 'BIOS'))
  await using second = await switchedOn(lan, disk, lan.machine(2, 'BIOS'))
  for (const machine of [first, second]) await machine.waitForOutput('where `muster image serve` runs')
  expect(laptop.text).not.toContain('Installing')

  await laptop.answer('Install these 2 machines, and give them the token?', 'y')
  await Promise.all([first, second].map((machine) => onScreen(machine, 'Installed.')))
})

it('`image serve` asks before erasing each machine’s disk, and erases only the disk that the user confirms', async () => {
  await using lan = await InstallLan.of(directory, 2)
  await using laptop = await lan.serveAtTerminal(image)
  const windows = await makeWindowsDisk(join(directory, 'sold.img'), 2e9)
  const machines = new Map<string, QemuMachine>()
  await using running = new AsyncDisposableStack()
  for (const [i, nvmeSerial] of ['FIRST', 'SECOND'].entries()) {
    const hardware = { memoryMiB: 512, diskGiB: null, networkOf: lan.pid, nvmeSerial }
    const machine = await QemuMachine.on(directory, windows, {
      ...hardware,
      devices: lan.machine(i + 1, 'BIOS'),
    })
    machines.set(nvmeSerial, running.use(machine))
    await machine.powerOn()
  }
  for (const machine of machines.values()) await machine.waitForOutput('where `muster image serve` runs')
  const order = laptop.text.includes('FIRST). Delete it?') ? ['FIRST', 'SECOND'] : ['SECOND', 'FIRST']
  const [wiped = expect.unreachable(), kept = expect.unreachable()] = order.map((serial) =>
    machines.get(serial),
  )
  await laptop.answer(`Windows on nvme0n1 (2 GB, ${order[0]}). Delete it?`, 'y')
  await laptop.until(' %')
  await laptop.answer(`Windows on nvme0n1 (2 GB, ${order[1]}). Delete it?`, 'n')
  await laptop.until('the answer was no')
  await kept.cutPower()
  expect(await kept.isUntouched(windows)).toBe(true)
  await wiped.waitForOutput(IS_UP)
  expect(await laptop.end()).toBe(0)
  expect(laptop.text.split('\n').filter((row) => row.split('52:54:').length > 2)).toEqual([])
})

it('`image serve --dhcp` installs the OS only on machines that are named with --allow or --wipe, and lets installed machines boot their existing OS', async () => {
  await using lan = await InstallLan.of(directory, 4)
  lan.stopDhcp()
  await using laptop = await lan.serve(
    image,
    '--dhcp',
    '--wipe',
    InstallLan.interfaceOf(1).replaceAll(':', '-'),
    ...['--allow', InstallLan.interfaceOf(2)],
  )
  const earlier = await makeImage('earlier')
  await using named = await switchedOn(lan, image, lan.machine(1, 'BIOS'))
  const empty = await zeros('new', '2G')
  await using blank = await switchedOn(lan, empty, lan.machine(2, 'UEFI'))
  await using unlisted = await switchedOn(lan, empty, lan.machine(4, 'BIOS'))
  await using member = await switchedOn(lan, earlier, lan.machine(3, 'BIOS'))
  await laptop.until(`--allow ${InstallLan.interfaceOf(4)}`)
  await unlisted.cutPower()
  expect(await unlisted.isUntouched(empty)).toBe(true)

  await Promise.all([named, blank, member].map((machine) => onScreen(machine, IS_UP)))
  for (const machine of [named, blank]) expect(machine.console.match(/Installed\./g)).toHaveLength(1)
  expect(member.console).not.toContain('Installing')
  expect(laptop.text).toContain(`--wipe ${InstallLan.interfaceOf(3)}`)
})

it('`image stick` writes the installer to a blank USB stick, requires --overwrite for a non-blank stick, and refuses a mounted stick', async () => {
  const { stdout: device } = await execa('losetup', ['--find', '--show', await zeros('stick', '300M')])
  try {
    expect(await makeStick(device)).toMatchObject({
      code: 0,
      stdout: `${device} is ready: machines that boot from it are installed\n`,
    })
    const again = await makeStick(device)
    expect(again).toMatchObject({ code: 1, stderr: expect.stringMatching(/is not blank\n.*--overwrite/) })
    expect(await makeStick(device, '--overwrite')).toMatchObject({ code: 0 })
    await execa('mke2fs', ['-q', '-F', device])
    const point = mkdtempSync(join(directory, 'mounted-'))
    await execa('mount', [device, point])
    const used = await makeStick(device, '--overwrite').finally(() => execa('umount', [point]))
    expect(used).toMatchObject({ code: 1, stderr: expect.stringMatching(/in use on this computer\n.*lsblk/) })
  } finally {
    await execa('losetup', ['--detach', device])
  }
})

it('the installer names the causes on a machine without a usable disk or network driver', async () => {
  // The kernel for virtual machines has no driver for this interface.
  const nic = ['-netdev', 'hubport,id=other,hubid=1', '-device', 'pcnet,netdev=other,romfile=']
  await using machine = await machineWith(await zeros('none', '0'), await stickFor('none'), nic)
  await machine.powerOn()
  await onScreen(machine, 'from RAID or Intel RST to AHCI')
  expect(machine.console).toContain('the Ethernet controller with the PCI ID 1022:2000.')
})
