import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { HostProblem } from '../../../../src/core/base/problem.ts'
import { blocksBootstrap } from '../../../../src/core/bootstrap/refusal.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { folderStores } from '../../../../src/features/volumes/backup-server/stores.ts'
import { VolatileDirectoryGuard } from '../../../../src/host/distribution/kubernetes/start/volatile-directories.ts'
import { volatileDataProblems } from '../../../../src/host/observe/preflight/volatile-data.ts'
import { read, TOKEN, testFiles } from '../../../config/config-files.ts'

/** Creates the root of a machine on which /usr, which exists on every computer, and /ssd/storage are in RAM. */
function machineFiles() {
  const files = testFiles()
  const inRam = ['/usr', '/ssd/storage'].map((point) => `2 1 0:5 / ${point} rw - tmpfs tmpfs rw\n`)
  files.write('proc/self/mountinfo', `1 0 8:1 / / rw - ext4 /dev/sda1 rw\n${inRam.join('')}`)
  return files
}

function problemsWith(keys: string, files = machineFiles(), mayServe = true): Promise<HostProblem[]> {
  const config = read([files.write('muster.yaml', `muster: {token: ${TOKEN}, ${keys}}`)])
  return volatileDataProblems({
    ...config,
    cluster: config.settings.cluster,
    mayServe,
    root: files.directory,
  })
}

it.for([
  ['distribution: {data_dir: /usr/k3s}', 'distribution.data_dir'],
  ['distribution: {kind: k0s, data_dir: /usr/k0s}', 'distribution.data_dir'],
  ['distribution: {data_dir: /ssd}', 'distribution.data_dir'],
  ['distribution: {args: [--default-local-storage-path=/usr/volumes]}', '--default-local-storage-path'],
  ['distribution: {args: [--etcd-snapshot-dir, /usr/snapshots]}', '--etcd-snapshot-dir'],
  ['backups: {folder: /usr}', 'backups.folder'],
] as const)('%s keeps the cluster from forming, unless allow_ephemeral is set', async ([keys, setting]) => {
  const problems = await problemsWith(keys)
  expect(problems).toMatchObject([{ code: 'disk.ephemeral', hint: expect.stringContaining(setting) }])
  expect(problems.every(({ code }) => blocksBootstrap(code))).toBe(true)
  expect(await problemsWith(`${keys}, allow_ephemeral: true`)).toEqual([])
})

it('an agent reports a volatile directory for volumes, but none that only servers write to', async () => {
  const agentProblems = (keys: string) => problemsWith(keys, machineFiles(), false)
  expect(await agentProblems('distribution: {args: [--default-local-storage-path=/usr/v]}')).toHaveLength(1)
  expect(await agentProblems('distribution: {args: [--etcd-snapshot-dir=/usr/snapshots]}')).toEqual([])
  expect(await agentProblems('backups: {folder: /usr}')).toEqual([])
})

it('directories on a disk are accepted', async () => {
  expect(await problemsWith('distribution: {data_dir: /data}, backups: {folder: /etc}')).toEqual([])
})

it('a volatile storage path in a drop-in of k3s is reported, unless an argument overrides it', async () => {
  const files = machineFiles()
  files.write('etc/rancher/k3s/config.yaml.d/site.yaml', 'default-local-storage-path: /usr/volumes')
  expect(await problemsWith('', files)).toHaveLength(1)
  expect(await problemsWith('distribution: {args: [--default-local-storage-path=/data]}', files)).toEqual([])
})

it('the recovery system reports no volatile directories', async () => {
  const files = machineFiles()
  files.write('run/cos/recovery_mode', '1')
  expect(await problemsWith('distribution: {data_dir: /usr/k3s}', files)).toEqual([])
})

it('a volatile folder gets no volume backups, but can be searched', async () => {
  const [store] = folderStores({ folder: '/usr', refusesVolatileFolder: true }, machineFiles().directory)
  await expect(store?.findOrCreate('key', 'shop/till', {} as never)).rejects.toThrow('/usr is a tmpfs')
  expect(await store?.find('key', 'shop/till')).toBeNull()
})

const DEFAULTS = defaultKubernetesSettings()
const specWith = (...args: string[]) =>
  ({ kind: 'k3s', role: 'server', settings: { ...DEFAULTS, server: { ...DEFAULTS.server, args } } }) as const

it('k3s does not start for the first time with a volatile data directory, unless that is allowed', () => {
  const { directory } = machineFiles()
  const guard = (isEnabled: boolean) =>
    new VolatileDirectoryGuard({ data: '/ssd', state: directory }, directory, isEnabled)
  expect(() => guard(true).check(specWith())).toThrow('/ssd/storage is a tmpfs')
  expect(guard(false).check(specWith())).toEqual(['/ssd/storage'])
})

it('an agent starts although the servers’ snapshot directory is volatile on that agent', () => {
  const { directory } = machineFiles()
  const guard = new VolatileDirectoryGuard({ data: '/data', state: directory }, directory, true)
  const spec = specWith('--etcd-snapshot-dir=/usr/snapshots')
  expect(() => guard.check(spec)).toThrow('etcd snapshots')
  expect(guard.check({ ...spec, role: 'agent' })).toEqual([])
})

it('k3s still starts with the volatile directory that it had under 0.9.0, but not with another', async () => {
  const files = machineFiles()
  files.write(
    'started.json',
    readFileSync(join(import.meta.dirname, '../../../fixtures/0.9.0/started.json'), 'utf8'),
  )
  const guard = new VolatileDirectoryGuard({ data: '/ssd', state: files.directory }, files.directory, true)
  expect(guard.check(specWith())).toEqual(['/ssd/storage'])

  await guard.adopt(specWith())
  const changed = specWith('--default-local-storage-path=/usr/volumes')
  await guard.adopt(changed)
  expect(guard.check(specWith())).toEqual(['/ssd/storage'])
  expect(() => guard.check(changed)).toThrow('/usr/volumes is for local volumes')
})

it('a stored record of the volatile directories in use still permits them', () => {
  const state = join(import.meta.dirname, '../../../fixtures/volatile-data')
  const guard = new VolatileDirectoryGuard({ data: '/ssd', state }, machineFiles().directory, true)
  expect(guard.check(specWith())).toEqual(['/ssd/storage'])
  expect(() => guard.check(specWith('--default-local-storage-path=/usr/volumes'))).toThrow('/usr/volumes')
})
