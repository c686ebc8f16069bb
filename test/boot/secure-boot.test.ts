/** Tests each installation method with Secure Boot enabled and Microsoft's keys. */
import { mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { beforeAll, expect, it } from 'vitest'
import type { Board } from '../../lab/boot/board.ts'
import { InstallLan } from '../../lab/boot/install-lan.ts'
import { QemuMachine } from '../../lab/boot/qemu.ts'
import { IS_SECURE, IS_UP, makeSignedSystem } from '../../lab/boot/signed-system.ts'
import { TOKEN } from '../config/config-files.ts'
import { useSharedDirectory } from '../directories.ts'

const MAIN = join(import.meta.dirname, '../../src/main.ts')
const SECURE_BOOT_PC: Board = { firmware: 'Secure Boot', nvmeSerial: 'S5GXNF0R' }

const directory = useSharedDirectory('/var/tmp')
let blank: string
let image: string

beforeAll(async () => {
  blank = join(directory, 'blank.img')
  await execa('truncate', ['-s', '4G', blank])
  image = await makeImage('x64')
})

/** Runs `muster image` on a laptop that has none of GRUB's modules. */
async function onBareLaptop(...args: readonly string[]): Promise<void> {
  const bare = ['--mount', 'sh', '-c', 'mount -t tmpfs none /usr/lib/grub && exec "$@"', '-']
  const { stderr } = await execa('unshare', [...bare, process.execPath, MAIN, 'image', ...args])
  expect(stderr).not.toContain('Secure Boot off')
}

async function makeImage(arch: 'x64' | 'arm64'): Promise<string> {
  const [config, path] = [join(directory, 'shop.yaml'), join(directory, `${arch}.img`)]
  writeFileSync(config, `#cloud-config\nmuster: {token: ${TOKEN}, distribution: {kind: none}}\n`, {
    mode: 0o600,
  })
  await onBareLaptop('make', await makeSignedSystem(directory, arch), config, '--output', path)
  return path
}

async function switchedOn(board: Board, devices: readonly string[], lan?: InstallLan): Promise<QemuMachine> {
  const hardware = { ...board, memoryMiB: 512, diskGiB: null, devices }
  const machine = await QemuMachine.on(directory, blank, lan ? { ...hardware, networkOf: lan.pid } : hardware)
  await machine.powerOn()
  return machine
}

/** Creates a USB installer from the disk image, and returns the QEMU arguments that attach it. */
async function stickOf(from: string): Promise<readonly string[]> {
  const stick = join(mkdtempSync(join(directory, 'stick-')), 'stick.img')
  await onBareLaptop('stick', from, stick)
  return [
    '-drive',
    `if=none,id=stick,file=${stick},format=raw,readonly=on`,
    '-device',
    'virtio-blk-pci,drive=stick,bootindex=0',
  ]
}

async function expectInstalled(machine: QemuMachine, output = IS_SECURE): Promise<void> {
  await machine.waitForOutput('Installed.')
  await machine.waitForOutput(IS_UP)
  await machine.waitForOutput(output)
  expect(machine.console).not.toMatch(/error: /)
  expect(machine.console.match(/Loading muster's installer/g)).toHaveLength(1)
}

it('`image serve` installs the OS on a Secure Boot machine in a LAN that already has a DHCP server', async () => {
  await using lan = await InstallLan.of(directory, 1)
  await using laptop = await lan.serve(image, '--allow-any-blank')
  await using machine = await switchedOn(SECURE_BOOT_PC, lan.nicArguments(1), lan)
  await expectInstalled(machine)
  expect(laptop.text).toMatch(/is loading the signed GRUB[\s\S]*Installed\./)
  expect(laptop.text).not.toContain('Secure Boot off')
})

it('`image serve --dhcp` installs the OS on a Secure Boot machine in a LAN that has no other DHCP server', async () => {
  await using lan = await InstallLan.of(directory, 1)
  lan.stopDhcp()
  await using _ = await lan.serve(image, '--dhcp', '--allow-any-blank')
  await using machine = await switchedOn(SECURE_BOOT_PC, lan.nicArguments(1), lan)
  await expectInstalled(machine)
})

it('the same USB installer installs the OS on both a Secure Boot machine and a BIOS machine', async () => {
  const stick = await stickOf(image)
  await using machine = await switchedOn(SECURE_BOOT_PC, stick)
  await expectInstalled(machine)
  await using older = await switchedOn({ firmware: 'BIOS' }, stick)
  await expectInstalled(older, IS_UP)
})

it('`image serve --unsigned` names the unsigned boot loader as the cause if a Secure Boot machine refuses to boot', async () => {
  await using lan = await InstallLan.of(directory, 1)
  await using laptop = await lan.serve(image, '--unsigned')
  expect(laptop.text).toContain('machines need Secure Boot off')
  await using machine = await switchedOn(SECURE_BOOT_PC, lan.nicArguments(1), lan)
  await machine.waitForOutput('Access Denied')
  await machine.cutPower()
  await laptop.until('That program is not signed')
})

it('the installer installs the OS on arm64 Secure Boot machines, both from a USB stick and over the network', async () => {
  const board: Board = { ...SECURE_BOOT_PC, arch: 'arm64' }
  const arm = await makeImage('arm64')
  await using first = await switchedOn(board, await stickOf(arm))
  await expectInstalled(first)
  await using lan = await InstallLan.of(directory, 1)
  await using _ = await lan.serve(arm, '--allow-any-blank')
  await using second = await switchedOn(board, lan.nicArguments(1), lan)
  await expectInstalled(second)
})
