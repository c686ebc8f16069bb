import { readdirSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import {
  type DiskConfig,
  missingDiskProblem,
  rememberStateDisks,
  waitForDisks,
} from '../../../../src/host/observe/preflight/state-disks.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { failureOf, useFakeClock } from '../../base/faults.ts'

const root = useEmptyDirectory()
const put = (path: string, text: string): string => putFile(join(root, path), text)
const mount = (...points: string[]): string =>
  put(
    'proc/self/mountinfo',
    ['/', ...points].map((point) => `1 1 8:1 / ${point} rw - ext4 /dev/sda rw\n`).join(''),
  )

const configWith = (stateDirectory = '/ssd/my state'): DiskConfig => ({
  stateDirectory,
  sources: [put('etc/muster/muster.yaml', '')],
  k3s: { dataDirectory: '/nvme/k3s' },
  settings: { cluster: { distribution: 'k3s' } },
})

it.each([
  ['etc/fstab', 'LABEL=a\t/ssd/\text4\tnofail,noauto_da_alloc\r\n', '/ssd'],
  ['etc/fstab', 'LABEL=a /ssd/my\\040state ext4', '/ssd/my\\040state'],
  ['etc/fstab', 'LABEL=a /nvme ext4 nofail', '/nvme'],
  ['etc/fstab', 'LABEL=a /nvme/k3s/server/db ext4 nofail', '/nvme/k3s/server/db'],
  ['etc/systemd/system/local-fs.target.wants/ssd.mount', '[Mount]\nWhere=/ssd\n', '/ssd'],
])('a disk is missing until it is mounted if %s contains %j', (file, text, point) => {
  put(file, text)
  mount()
  expect(missingDiskProblem(configWith(), root)?.code).toBe('state.not-mounted')
  mount(point)
  expect(missingDiskProblem(configWith(), root)).toBeNull()
})

it.each([
  '#LABEL=a /ssd ext4',
  'LABEL=a /ssd ext4 noauto',
  'LABEL=a /ss ext4',
  'LABEL=a /nvme/k3s/storage ext4',
  '/swap none swap',
])('muster does not wait for the fstab line %j', (line) => {
  put('etc/fstab', line)
  mount()
  expect(missingDiskProblem(configWith(), root)).toBeNull()
})

it('muster waits for the disk to which the state directory is a symbolic link', () => {
  put('etc/fstab', 'LABEL=a /ssd ext4')
  mount()
  symlinkSync('/ssd/muster', join(root, 'link'))
  expect(missingDiskProblem(configWith(join(root, 'link')), root)?.message).toContain('at /ssd ')
})

it('muster waits for an unlisted disk that has held the state, until another state directory is configured', async () => {
  mount('/ssd')
  await rememberStateDisks(configWith(), () => undefined, root)
  mount()
  expect(missingDiskProblem(configWith(), root)?.hint).toContain('.muster-state-disk')
  expect(missingDiskProblem(configWith('/elsewhere'), root)).toBeNull()
})

it.each(['/ssd/muster', '/on-root'])(
  'muster records neither a listed disk nor the root file system (%s)',
  async (directory) => {
    put('etc/fstab', 'LABEL=a /ssd ext4')
    mount('/ssd')
    await rememberStateDisks(configWith(directory), () => undefined, root)
    expect(readdirSync(join(root, 'etc/muster'))).toEqual(['muster.yaml'])
  },
)

it('muster also waits for an unlisted disk that has held the datastore', async () => {
  mount('/ssd', '/nvme')
  await rememberStateDisks(configWith(), () => undefined, root)
  expect(missingDiskProblem(configWith(), root)).toBeNull()
  mount('/ssd')
  expect(missingDiskProblem(configWith(), root)?.message).toContain('at /nvme ')
  mount('/nvme')
  expect(missingDiskProblem(configWith(), root)?.message).toContain('at /ssd ')
})

it('muster logs a failure to record a disk, and starts anyway', async () => {
  mount('/ssd')
  put('etc/muster/.muster-state-disk.new/obstacle', '')
  const events: string[] = []
  await rememberStateDisks(configWith(), (_, event) => events.push(event), root)
  expect(new Set(events)).toEqual(new Set(['state.disk-not-recorded']))
})

it('the daemon waits 30 seconds for a missing disk, and then fails to start', async () => {
  put('etc/muster/.muster-state-disk', join(root, 'ssd'))
  useFakeClock()
  const failure = failureOf(waitForDisks(configWith(join(root, 'ssd/muster')), () => undefined))
  await vi.advanceTimersByTimeAsync(30_000)
  expect(await failure).toMatchObject({ code: 'MUSTER_E_STATE_NOT_MOUNTED' })
})

it('a daemon that waits for a missing disk starts as soon as an operator has made muster forget the disk', async () => {
  const record = put('etc/muster/.muster-state-disk', join(root, 'ssd'))
  useFakeClock()
  const waiting = waitForDisks(configWith(join(root, 'ssd/muster')), () => undefined)
  await vi.advanceTimersByTimeAsync(5_000)
  rmSync(record)
  await vi.advanceTimersByTimeAsync(500)
  await expect(waiting).resolves.toBeUndefined()
})
