/** The installer's own shell functions, on disks that are files. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'

const CARD = '52:54:00:00:00:07'
const SECTORS = 8_192
const SETTINGS = `set -f; MIB=1048576 STICK=muster-image image_mib=2 image_id=none card=${CARD} named=''`
const installer = readFileSync('config/installer/init.sh', 'utf8')
const functions = installer
  .slice(installer.indexOf('find_stick() {'), installer.indexOf('# fetch WHERE'))
  .replaceAll('/sys/', 'sys/')
  .replaceAll('/dev/$', 'dev/$')

let root: string
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'muster-disks-'))
  for (const at of ['bin', 'dev', 'sys/class/net/eth0', 'sys/block'])
    mkdirSync(join(root, at), { recursive: true })
  writeFileSync(join(root, 'sys/class/net/eth0/address'), `${CARD}\n`)
  execFileSync('busybox', ['--install', '-s', join(root, 'bin')])
})
afterEach(() => rmSync(root, { recursive: true }))

/** @param at where the kernel shows the disk */
function addDisk(name: string, content: string, { at = `sys/block/${name}`, offset = 3 } = {}): void {
  for (const folder of ['device', 'queue']) mkdirSync(join(root, at, folder), { recursive: true })
  const facts = { size: SECTORS, ro: 0, removable: 1, 'queue/rotational': 1, 'queue/logical_block_size': 512 }
  for (const [fact, value] of Object.entries(facts)) writeFileSync(join(root, at, fact), `${value}\n`)
  const bytes = Buffer.alloc(SECTORS * 512)
  bytes.write(content, offset)
  writeFileSync(join(root, 'dev', name), bytes)
}

const run = (script: string): string =>
  execFileSync(join(root, 'bin/sh'), ['-c', `${SETTINGS}\n${functions}\n${script}`], {
    cwd: root,
    env: { PATH: join(root, 'bin') },
    encoding: 'utf8',
  })

it('nothing is written unasked where a disk with something on it comes seconds after a blank one', () => {
  addDisk('sda', '')
  expect(run('choose && echo "takes $disk"')).toBe('takes sda\n')
  addDisk('sdb', 'NTFS    ', { at: 'late' })
  const comesLate = 'sleep() { [ "$try" != 3 ] || mv late sys/block/sdb; }'
  expect(run(`${comesLate}; wait_for_disks; choose || echo "$why"`)).toMatch(
    /^Nothing was written, because there is something on sdb \(0 GB\): NTFS\. To install on sda /,
  )
})

it('the hidden path to an NVMe drive with several controllers is no disk', () => {
  addDisk('nvme0n1', '')
  addDisk('nvme0c0n1', '')
  rmSync(join(root, 'dev/nvme0c0n1'))
  writeFileSync(join(root, 'sys/block/nvme0c0n1/hidden'), '1\n')
  expect(run('choose && echo "takes $disk"')).toBe('takes nvme0n1\n')
})

it('a stick that comes late is found, and is no disk of the machine', () => {
  addDisk('sdb', '', { at: 'late' })
  mkdirSync(join(root, 'late/sdb2'))
  writeFileSync(join(root, 'late/sdb2/uevent'), 'DEVNAME=sdb2\nPARTNAME=muster-image\n')
  const plugIn = 'mv late sys/block/sdb; mkdir sys/class/block; ln -s ../../block/sdb/sdb2 sys/class/block/'
  expect(run(`find_stick || echo none; ${plugIn}; find_stick && echo "$stick"; own_disks`)).toBe(
    'none\ndev/sdb2\n',
  )
})

it('who names the machine loses the disk that was named to them, and none that came later', () => {
  addDisk('sda', 'photos')
  addDisk('nvme0n1', 'letters', { at: 'late' })
  const named = `named=${CARD}; choose && echo "takes $disk"`
  expect(run(`choose || echo "$why"; mv late sys/block/nvme0n1; ${named}`)).toMatch(
    new RegExp(`To install on sda .*--wipe ${CARD}\ntakes sda\n$`),
  )
})

it.each([
  ['COS_STATE', 'boots what it has'],
  ['photos', 'waits'],
])('beside a server, a machine that nobody named and that has the file system %s %s', (label, what) => {
  addDisk('sda', '')
  execFileSync('mke2fs', ['-q', '-F', '-t', 'ext4', '-L', label, join(root, 'dev/sda')])
  const machine =
    'tell() { :; }; start_again() { echo boots what it has; exit; }; sleep() { echo waits; exit; }'
  expect(run(`${machine}; server=laptop; choose || wait_for_person`)).toBe(`${what}\n`)
})

it.each([
  ['NTFS', 'NTFS    ', 3],
  ['EXFAT', 'EXFAT   ', 3],
  ['FAT32', 'FAT32   ', 82],
  ['FAT', 'FAT16   ', 54],
  ['xfs', 'XFSB', 0],
  ['LUKS', 'LUKS\xba\xbe', 0],
  ['LVM', 'LVM2 001', 536],
  ['btrfs', '_BHRfS_M', 65_600],
  ['swap', 'SWAPSPACE2', 4_086],
  ['something unknown', 'letters', 3],
])('a person reads that there is %s on a disk', (name, content, offset) => {
  addDisk('sda', content, { offset })
  expect(run('describe sda')).toBe(`${name}\n`)
})
