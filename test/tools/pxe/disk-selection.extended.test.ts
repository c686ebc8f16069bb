// @module-tag busybox-static
// @module-tag e2fsprogs
/** Tests the installer's real shell functions, with files in place of disks. */
import { execFileSync } from 'node:child_process'
import { closeSync, mkdirSync, openSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const MAC = '52:54:00:00:00:07'
const SECTORS = 8_192
const IMAGE_ID = 'ab'.repeat(16)
const SETTINGS = `set -f; MIB=1048576 PATIENCE=300 STICK=muster-image image_mib=2 image_id=${IMAGE_ID} efi_at=1048576 mark=1a2b3c4d card=${MAC} named=''; read_named() { :; }`
const installer = readFileSync('config/installer/init.sh', 'utf8')
const functions = installer
  .slice(installer.indexOf('find_stick() {'), installer.indexOf('# fetch WHERE'))
  .replace('[ -b ', '[ -f ')
  .replaceAll(/(?<!proc)\/sys\//g, 'sys/')
  .replaceAll('/dev/$', 'dev/$')

const root = useEmptyDirectory()
beforeEach(() => {
  for (const at of ['bin', 'dev', 'sys/class/net/eth0', 'sys/block'])
    mkdirSync(join(root, at), { recursive: true })
  writeFileSync(join(root, 'sys/class/net/eth0/address'), `${MAC}\n`)
  execFileSync('busybox', ['--install', '-s', join(root, 'bin')])
})

/** Adds a fake disk. `at` is its path in sysfs. */
function addDisk(name: string, content: string, { at = `sys/block/${name}`, offset = 3 } = {}): void {
  for (const folder of ['device', 'queue']) mkdirSync(join(root, at, folder), { recursive: true })
  const facts = { size: SECTORS, ro: 0, removable: 1, 'queue/rotational': 1, 'queue/logical_block_size': 512 }
  for (const [fact, value] of Object.entries(facts)) writeFileSync(join(root, at, fact), `${value}\n`)
  const bytes = Buffer.alloc(SECTORS * 512)
  bytes.write(content, offset)
  writeFileSync(join(root, 'dev', name), bytes)
}

function write(path: string, offset: number, bytes: Buffer): void {
  const file = openSync(join(root, path), 'r+')
  writeSync(file, bytes, 0, bytes.length, offset)
  closeSync(file)
}

function addPartition(disk: string, number: number, name: string, content: string, offset = 3): void {
  addDisk(`${disk}${number}`, content, { at: `sys/block/${disk}/${disk}${number}`, offset })
  writeFileSync(join(root, `sys/block/${disk}/${disk}${number}/partition`), `${number}\n`)
  writeFileSync(join(root, `sys/block/${disk}/${disk}${number}/uevent`), `PARTNAME=${name}\n`)
}

function addExt4(disk: string, number: number, label: string): void {
  addPartition(disk, number, '', '')
  execFileSync('mke2fs', ['-q', '-F', '-t', 'ext4', '-L', label, join(root, 'dev', `${disk}${number}`)])
}

/** Adds a Windows disk. `system` is the file system signature of its third partition. */
function addWindows(disk: string, system = 'NTFS    '): void {
  addDisk(disk, 'EFI PART', { offset: 512 })
  write(`dev/${disk}`, 1_024, Buffer.from('28732ac11ff8d211ba4b00a0c93ec93b', 'hex'))
  addPartition(disk, 1, 'EFI system partition', 'FAT32   ', 82)
  addPartition(disk, 2, 'Microsoft reserved partition', '')
  addPartition(disk, 3, 'Basic data partition', system)
}

function addCopyOfImage(disk: string): void {
  addDisk(disk, '')
  write(`dev/${disk}`, 568, Buffer.from(IMAGE_ID, 'hex'))
  addExt4(disk, 1, 'COS_STATE')
}

const run = (script: string): string =>
  execFileSync(join(root, 'bin/sh'), ['-c', `${SETTINGS}\n${functions}\n${script}`], {
    cwd: root,
    env: { PATH: join(root, 'bin') },
    encoding: 'utf8',
  })

it('the installer does not install on a blank disk automatically if a second disk that contains data is detected seconds later', () => {
  addDisk('sda', '')
  expect(run('choose && echo "takes $disk"')).toBe('takes sda\n')
  addDisk('sdb', 'NTFS    ', { at: 'late' })
  const comesLate = 'sleep() { [ "$try" != 3 ] || mv late sys/block/sdb; }'
  expect(run(`${comesLate}; wait_for_disks; choose || echo "$why"`)).toMatch(
    /^Nothing was written\. NTFS on sdb \(4 MB\)\. To keep that and install on sda /,
  )
})

it('the installer ignores the hidden multipath device of an NVMe drive', () => {
  addDisk('nvme0n1', '')
  addDisk('nvme0c0n1', '')
  rmSync(join(root, 'dev/nvme0c0n1'))
  writeFileSync(join(root, 'sys/block/nvme0c0n1/hidden'), '1\n')
  expect(run('choose && echo "takes $disk"')).toBe('takes nvme0n1\n')
})

it('the OS installer finds its installation USB stick even if the kernel detects the stick late, and does not offer the stick as a target disk', () => {
  addDisk('sdb', '', { at: 'late' })
  putFile(join(root, 'late/sdb2/uevent'), 'DEVNAME=sdb2\nPARTNAME=muster-image\n')
  const plugIn = 'mv late sys/block/sdb; mkdir sys/class/block; ln -s ../../block/sdb/sdb2 sys/class/block/'
  expect(run(`find_stick || echo none; ${plugIn}; find_stick && echo "$stick"; own_disks`)).toBe(
    'none\ndev/sdb2\n',
  )
})

it('if the OS installer suggests `--wipe MAC` to erase sda, that option selects sda even after a second disk has appeared', () => {
  addDisk('sda', 'photos')
  addDisk('nvme0n1', 'letters', { at: 'late' })
  const named = `named=${MAC}; choose && echo "takes $disk"`
  expect(run(`choose || echo "$why"; mv late sys/block/nvme0n1; ${named}`)).toMatch(
    new RegExp(`To delete what is on sda .*--wipe ${MAC}\ntakes sda\n$`),
  )
})

/** Runs the installer with these server responses, and returns its questions, reports and outcome. */
function askServer(...answers: readonly string[]): readonly string[] {
  writeFileSync(join(root, 'answers'), answers.map((answer) => `${answer}\n`).join(''))
  const machine = `
    request() { [ "$1" = wipe ] || { echo "$3" >>said; head -n 1 answers; sed -i 1d answers; }; }
    tell() { echo "$1" >>said; }; say() { :; }
    clock=0; sleep() { clock=$((clock + 200)); }; seconds() { echo $clock; }
    start_again() { cat said; echo boots what it has; exit; }`
  return run(`${machine}; choose || ask_server; cat said; echo "takes $disk"`).trim().split('\n')
}

describe('in a network installation', () => {
  const WINDOWS = 'Windows on sda (4 MB). Delete it?'

  it('the installer selects a disk that contains Windows only after the user confirms erasing the disk', () => {
    addWindows('sda')
    expect(askServer('wait', 'yes')).toEqual([WINDOWS, 'waits', WINDOWS, 'takes sda'])
  })

  it.each([
    ['is answered with "no"', ['no'], 'declined'],
    ['stays unanswered', ['wait', 'wait'], 'unanswered'],
    ['cannot be shown because the install server has no terminal', ['nobody', 'nobody'], 'asks'],
    ['gets an empty response', ['wait', ''], 'waits'],
    ['gets a response that only starts with "yes"', ['wait', 'yes, all of them'], 'waits'],
  ])('a machine boots its existing OS if the disk erase prompt %s', (_, answers, report) => {
    addWindows('sda')
    const reports = askServer(...answers).filter((line) => line !== WINDOWS)
    expect(reports.slice(-2)).toEqual([report, 'boots what it has'])
  })

  it('if the user declines to erase one disk, the installer offers the next disk, so that Windows can be kept', () => {
    addWindows('nvme0n1')
    addDisk('sda', '')
    expect(askServer('no', 'yes')).toEqual([
      'Windows on nvme0n1 (4 MB). Delete it?',
      'Windows on nvme0n1 (4 MB) stays. Install on sda (4 MB), which is blank?',
      'takes sda',
    ])
  })

  it('a machine that already has muster’s OS boots from its disk without an erase prompt if --wipe does not name the machine', () => {
    addDisk('sda', 'EFI PART', { offset: 512 })
    addExt4('sda', 1, 'COS_STATE')
    expect(askServer('yes')).toEqual(['asks', 'boots what it has'])
  })
})

it('the installer asks again before erasing a disk if another disk has taken the same device name since the prompt', () => {
  addWindows('sda')
  const swap = (serial: string): string => `echo ${serial} >sys/block/sda/serial`
  expect(run(`${swap('ONE')}; choose; ${swap('TWO')}; take yes || echo "$question"`)).toBe(
    'Windows on sda (4 MB, TWO). Delete it?\n',
  )
})

it('the OS installer overwrites an existing muster installation if --wipe has the machine’s MAC address, but not again on the next boot', () => {
  addCopyOfImage('sda')
  addDisk('nvme0n1', '')
  writeFileSync(join(root, 'sys/block/nvme0n1/serial'), 'FAST\n')
  const chosen = 'choose && echo "takes $disk" || echo "$state"'
  expect(run(`${chosen}; named=fast; ${chosen}; named=${MAC}; ${chosen}; put_mark sda; ${chosen}`)).toBe(
    'installed\ninstalled\ntakes sda\ninstalled\n',
  )
})

it('the installer fails if a disk’s device node is gone, and creates no regular file in its place', () => {
  expect(run('put sda 0 if=/dev/zero count=1 || echo failed; ls dev')).toBe('failed\n')
})

it('the installer identifies a SATA disk by its serial number, without the VPD page header', () => {
  addWindows('nvme0n1')
  addDisk('sda', 'photos')
  writeFileSync(join(root, 'sys/block/sda/device/vpd_pg80'), `\0\x80\x000${'WD-WX12'.padStart(48)}`, 'latin1')
  expect(run('named=wd-wx12; choose && about "$disk"')).toBe('sda (4 MB, WD-WX12)\n')
})

it('the installer’s disk summary names Windows, BitLocker and other file systems on the same disk', () => {
  addWindows('sda', '-FVE-FS-')
  addExt4('sda', 4, 'home')
  expect(run('summary_of sda; echo; describe sda').split('\n')).toEqual([
    'Windows with BitLocker, ext4 home',
    '4 MB EFI system partition FAT32, 4 MB Microsoft reserved partition, 4 MB Basic data partition BitLocker, 4 MB ext4 home',
    '',
  ])
})

it('the OS installer describes a disk with an NTFS partition as "Windows" only if the disk is bootable', () => {
  addDisk('sda', '')
  addPartition('sda', 1, '', 'NTFS    ')
  expect(run('summary_of sda')).toBe('NTFS')
  write('dev/sda', 446, Buffer.from('8020210007', 'hex'))
  expect(run('summary_of sda')).toBe('Windows')
})

it.each([
  ['NTFS', 'NTFS    ', 3],
  ['BitLocker', '-FVE-FS-', 3],
  ['Ceph', 'bluestore block device', 0],
  ['exFAT', 'EXFAT   ', 3],
  ['FAT32', 'FAT32   ', 82],
  ['FAT', 'FAT16   ', 54],
  ['xfs', 'XFSB', 0],
  ['LUKS', 'LUKS\xba\xbe', 0],
  ['LVM', 'LVM2 001', 536],
  ['btrfs', '_BHRfS_M', 65_600],
  ['swap', 'SWAPSPACE2', 4_086],
  ['no partitions, but not zeros', 'letters', 3],
])('the OS installer correctly identifies a used disk’s content as "%s"', (name, content, offset) => {
  addDisk('sda', content, { offset })
  expect(run('describe sda')).toBe(`${name}\n`)
})
