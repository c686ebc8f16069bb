// @module-tag busybox-static
/** Tests the installer's real shell functions for UEFI variables and network drivers, with files in place of sysfs. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const installer = readFileSync('config/installer/init.sh', 'utf8')
const between = (from: string, to: string) => installer.slice(installer.indexOf(from), installer.indexOf(to))
const functions = [between('variables=', 'boot_next() {'), between('has_card() {', '# fetch WHERE')]
  .join('\n')
  .replaceAll('/sys/', 'sys/')

const root = useEmptyDirectory()
const run = (script: string) =>
  execFileSync('busybox', ['sh', '-fc', `say() { echo "$*"; }\n${functions}\n${script}`], {
    cwd: root,
    encoding: 'utf8',
  }).trim()

function setVariable(name: string, hex: string) {
  const folder = join(root, 'sys/firmware/efi/efivars')
  mkdirSync(folder, { recursive: true })
  writeFileSync(
    join(folder, `${name}-8be4df61-93ca-11d2-aa0d-00e098032b8c`),
    Buffer.from(`07000000${hex}`, 'hex'),
  )
}

const NUMBERS: Record<string, string> = {
  disk: '0100',
  network: '0a00',
  stick: '0300',
  usbDisk: '0400',
  muster: '554d',
}
const orderOf = (names: string) => names.replaceAll(/(\w+) ?/g, (_, name) => NUMBERS[name] ?? '')

it.each([
  ['', 'muster'],
  ['disk network', 'muster disk network'],
  ['network disk', 'network muster disk'],
  ['stick usbDisk disk', 'stick muster usbDisk disk'],
  ['disk stick muster', 'muster disk stick'],
])('the installer changes the boot order "%s" to "%s"', (before, after) => {
  setVariable('Boot0001', `04012a00${'00'.repeat(38)}`)
  setVariable('Boot000A', `${'00'.repeat(24)}030b2500${'00'.repeat(33)}`)
  setVariable('Boot0003', '030506000100')
  setVariable('Boot0004', '030506000200')
  setVariable('BootCurrent', orderOf('stick'))
  setVariable('BootOrder', orderOf(before))
  expect(run('new_boot_order')).toBe(orderOf(after))
})

it('the installer warns about a missing Ethernet interface or driver, and names the controller', () => {
  expect(run('warn_about_network')).toContain('No Ethernet interface was found')
  const controller = join(root, 'sys/bus/pci/devices/0000:01:00.0')
  putFile(join(controller, 'class'), '0x020000\n')
  putFile(join(controller, 'uevent'), 'PCI_CLASS=20000\nPCI_ID=1F0A:6801\n')
  expect(run('warn_about_network')).toContain(
    'no working driver for the Ethernet controller with the PCI ID 1F0A:6801.',
  )
  putFile(join(controller, 'driver'), '')
  putFile(join(root, 'sys/class/net/eth0/device'), '')
  expect(run('warn_about_network')).toBe('')
})

it('the installer names the storage mode and USB disks if it finds no disk', () => {
  expect(run('choose || echo "$why"')).toMatch(/^No internal disk was found\..*AHCI\. USB disks/)
})
