/**
 * Uses loop devices with the real kernel, sfdisk and partx. resize2fs is a fake, because containers lack the
 * capability to grow a mounted file system. test/boot/real-kairos.test.ts uses the real resize2fs.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { growPersistent } from '../../../../src/host/os/kairos/grow-persistent.ts'

const MIB = 2 ** 20
/** The disk has 8 GiB. The partition starts at 9 MiB, and the backup GPT occupies the last MiB. */
const ALL_MIB = 8 * 1_024 - 10

const run = (program: string, args: readonly string[], input = ''): string =>
  execFileSync(program, args, { input, encoding: 'utf8', stdio: 'pipe' }).trim()

/** Sets up a small disk image that was written to a larger disk, with its second partition mounted. */
function machine({ table = ',256M', label = 'COS_PERSISTENT', mode = 'rw', sector = 512 } = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'muster-grow-'))
  const at = (name: string): string => join(directory, name)
  run('truncate', ['-s', '3G', at('disk')])
  const disk = run('losetup', ['--find', '--show', '--partscan', '--sector-size', `${sector}`, at('disk')])
  const device = `${disk}p2`
  onTestFinished(() => {
    vi.unstubAllEnvs()
    run('sh', ['-c', 'umount "$0"; losetup --detach "$1"', at('local'), disk])
    rmSync(directory, { recursive: true })
  })
  const sfdisk = (input: string, ...args: string[]): string =>
    run('sfdisk', ['--quiet', '--no-reread', '--no-tell-kernel', ...args, disk], `${input}\n`)
  sfdisk(`label: gpt\n,8M\n${table}`)
  run('partx', ['--update', disk])
  run('mke2fs', ['-q', '-t', 'ext4', '-L', label, device])
  run('truncate', ['-s', '8G', at('disk')])
  run('losetup', ['--set-capacity', disk])
  for (const name of ['local', 'bin']) mkdirSync(at(name))
  run('mount', ['-o', mode, device, at('local')])
  const replace = (program: string, script: string): void =>
    writeFileSync(at(`bin/${program}`), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  replace('resize2fs', `echo "$@" >${at('resized')}`)
  vi.stubEnv('PATH', `${at('bin')}:${process.env.PATH}`)
  return {
    disk,
    sfdisk,
    replace,
    restore: (program: string) => rmSync(at(`bin/${program}`)),
    grow: () => growPersistent(() => undefined, at('local')),
    /** The partition sizes in MiB, and whether resize2fs was called. */
    sizes: () => ({
      table: Math.floor(Number(run('partx', ['-g', '-b', '-o', 'SIZE', '--nr', '2', disk])) / MIB),
      kernel: Math.floor(Number(readFileSync(`/sys/class/block/${basename(device)}/size`, 'utf8')) / 2_048),
      isResized: existsSync(at('resized')) && readFileSync(at('resized'), 'utf8') === `${device}\n`,
    }),
  }
}

const GROWN = { table: ALL_MIB, kernel: ALL_MIB, isResized: true }

it.each([512, 4_096])(
  'the persistent partition grows to fill a disk with %i-byte sectors, and keeps its UUID',
  async (sector) => {
    const { grow, sizes, disk } = machine({ sector })
    const entries = (): string => run('partx', ['-g', '-o', 'START,UUID,TYPE,NAME', disk])
    const before = entries()
    expect(await grow()).toEqual([])
    expect(sizes()).toEqual(GROWN)
    expect(entries()).toBe(before)
  },
)

it('if Kairos has grown the persistent partition only in the partition table, muster makes the kernel apply the new size and grows the file system', async () => {
  const { grow, sizes, sfdisk } = machine({ table: ',2G' })
  sfdisk(', +', '-N', '2')
  expect(sizes()).toEqual({ table: ALL_MIB, kernel: 2_048, isResized: false })
  expect(await grow()).toEqual([])
  expect(sizes()).toEqual(GROWN)
})

it('the file system on the persistent partition is grown if it is smaller than the partition', async () => {
  const { grow, sizes, sfdisk, disk } = machine()
  sfdisk(', +', '-N', '2')
  run('partx', ['--update', disk])
  expect(await grow()).toEqual([])
  expect(sizes()).toEqual(GROWN)
})

it.each([
  ['the partition was given a custom size', { table: ',2G' }, 2_048],
  ['another partition follows on the disk', { table: ',256M\nstart=2G,size=8M' }, 256],
  ['the file system lacks the expected Kairos label', { label: 'mine' }, 256],
  ['the file system is mounted read-only', { mode: 'ro' }, 256],
])('muster does not grow the Kairos persistent partition if %s', async (_, options, size) => {
  const { grow, sizes } = machine(options)
  expect(await grow()).toEqual([])
  expect(sizes()).toEqual({ table: size, kernel: size, isResized: false })
})

it('muster does not grow the persistent partition if the partition table has a later partition that the kernel has not seen yet', async () => {
  const { grow, sizes, sfdisk } = machine()
  sfdisk('start=2G,size=8M', '--append')
  expect(await grow()).toEqual([])
  expect(sizes()).toEqual({ table: 256, kernel: 256, isResized: false })
})

it('muster reports disk.not-grown if the kernel does not apply the persistent partition’s new size, and grows the partition on the next attempt', async () => {
  const { grow, sizes, replace, restore } = machine()
  replace('partx', 'exit 0')
  expect(await grow()).toMatchObject([
    { code: 'disk.not-grown', message: expect.stringContaining('the kernel did not apply the new size') },
  ])
  restore('partx')
  expect(sizes()).toEqual({ table: ALL_MIB, kernel: 256, isResized: false })
  expect(await grow()).toEqual([])
  expect(sizes()).toEqual(GROWN)
})
