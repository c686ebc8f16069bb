/** Runs the boot script's functions for the data partition on a loop device that was used before. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { testDirectory } from '../../directories.ts'

const SCRIPTS = join(import.meta.dirname, '../../../config/debian/initramfs-tools/scripts')
const LABEL = `data-${process.pid}`

/** Returns a function that runs shell commands. `$data` is the first partition, which has a file system. */
function usedDisk(partitions: string) {
  const file = join(testDirectory(), 'disk')
  // Linux RAID with metadata 0.90 has this magic number in the last 64 KiB of a partition.
  const raidBlock = Buffer.alloc(64 * 1_024)
  raidBlock.writeUInt32LE(0xa92b4efc)
  const input = Buffer.alloc(8 * 2 ** 20, raidBlock)
  execFileSync('dd', [`of=${file}`, 'bs=1M', 'seek=24', 'status=none'], { input })
  execFileSync('sfdisk', ['--quiet', file], { input: `label: gpt\n${partitions}\n`, stdio: 'pipe' })
  const disk = execFileSync('losetup', ['--find', '--show', '--partscan', file], { encoding: 'utf8' }).trim()
  onTestFinished(() => void execFileSync('losetup', ['--detach', disk]))
  const env = { ...process.env, slots_scripts: SCRIPTS, disk, data: `${disk}p1` }
  const run = (script: string) =>
    execFileSync('sh', ['-c', `. "$slots_scripts/slots"; ${script}`], { env, encoding: 'utf8' }).trim()
  run(`partx --update $disk && mke2fs -q -t ext4 -L ${LABEL} $data`)
  return run
}

it('the data partition keeps its label when it grows over the signature of an old RAID', () => {
  const run = usedDisk('size=8MiB')
  expect(run('slots_grow $data; blkid -p -o value -s LABEL $data')).toBe(LABEL)
  expect(Number(run('blockdev --getsize64 $data'))).toBeGreaterThanOrEqual(30 * 2 ** 20)
})

it('the data partition is found if the power failed before the old signature was erased', () => {
  const run = usedDisk('size=8MiB')
  expect(run('dd() { :; }; slots_grow $data; blkid -p -o value -s TYPE $data')).toBe('linux_raid_member')
  expect(run(`slots_by_label ${LABEL} $data`)).toBe(run('echo $data'))
  expect(run('slots_by_label another $data || echo missing')).toBe('missing')
})

it('nothing is erased if the owner’s partition keeps the data partition from growing', () => {
  const run = usedDisk('size=8MiB\nstart=9MiB')
  run('yes | head -c 8M >$data')
  const checksums = 'sha256sum "$disk"p?'
  const before = run(checksums)
  expect(run(`slots_grow $data; ${checksums}`)).toBe(before)
})
