/** Opens volume backups and a LUKS2 header of earlier releases with the real restic, cryptsetup, clevis and tang. */
import { cpSync, readdirSync, readFileSync, readlinkSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { until } from '../../lab/machines/until.ts'
import { Clevis } from '../../src/features/disk-encryption/clevis.ts'
import { Luks } from '../../src/features/disk-encryption/luks.ts'
import { TangKeys } from '../../src/features/disk-encryption/tang-keys.ts'
import { checkDisk, unlockWithRecoveryKey } from '../../src/features/disk-encryption/unlock.ts'
import { directoryStore } from '../../src/features/volumes/backup-server/stores.ts'
import { checkRepository, listSnapshots, restoreSnapshot } from '../../src/features/volumes/restic.ts'
import { encryptedDiskPaths, UNLOCK_SERVER_PORT } from '../../src/host/os/encrypted-layout/paths.ts'
import { testDirectory } from '../directories.ts'

const FIXTURE = join(import.meta.dirname, '../fixtures/ff7c959e')
const { signal } = new AbortController()
let root: string

beforeEach(() => {
  root = testDirectory()
})
afterEach(() => {
  vi.restoreAllMocks()
})

it('the current release can list, verify and restore volume backups made by muster 0.3.0', async () => {
  cpSync(join(FIXTURE, 'node-2'), root, { recursive: true })
  const pace = { signal, isUrgent: true }
  const key = readFileSync(join(root, 'volumes/key'), 'utf8')
  const store = directoryStore('server', root, () => 'node-2')
  const repository = (await store.find(key, 'default/till')) ?? expect.fail('the repository was not found')
  await checkRepository(repository, 100, pace)
  const snapshots = await listSnapshots(repository, pace)
  const tags = {
    kind: 'consistent',
    machine: 'node-1',
    volume: 'pvc-till',
    cluster: expect.stringMatching(/^8171d753/),
  }
  expect(snapshots).toMatchObject([
    { ...tags, at: 1_798_510_711_000, bytes: 8_209 },
    { ...tags, at: 1_798_510_746_000, bytes: 8_210 },
  ])
  for (const [i, { id }] of snapshots.entries()) {
    await restoreSnapshot(repository, id, join(root, id), pace)
    const volume = join(root, id, ...readdirSync(join(root, id)))
    expect(readdirSync(volume).sort()).toEqual(['books', 'latest', 'receipts'])
    expect(readFileSync(join(volume, 'books'), 'utf8')).toBe(['monday\n', 'tuesday\n'][i])
    expect(statSync(join(volume, 'books')).mode & 0o777).toBe(0o640)
    expect(readlinkSync(join(volume, 'latest'))).toBe('books')
    expect(readFileSync(join(volume, 'receipts/käse'), 'utf8')).toBe('4.20\n')
  }
})

it('the current release can read the metadata and restore the files of a volume backup made by muster 0.4.0', async () => {
  cpSync(join(FIXTURE, '../067b2902/node-1'), root, { recursive: true })
  const pace = { signal, isUrgent: true }
  const key = readFileSync(join(root, 'volumes/key'), 'utf8')
  const store = directoryStore('server', root, () => 'node-1')
  const repository = (await store.find(key, 'default/till')) ?? expect.fail('the repository was not found')
  const snapshots = await listSnapshots(repository, pace)
  expect(snapshots).toMatchObject([{ serial: 1_798_759_356_000, bytes: 4_103, diskBytes: 8_192 }])
  await restoreSnapshot(repository, snapshots[0]?.id ?? '', join(root, 'out'), pace)
  expect(readFileSync(join(root, 'out/pvc-1_default_till/books'), 'utf8')).toBe('monday\n')
})

it.for(['node-3', 'node-2'])(
  'the current release restores the volume backups that muster 0.10.0 stored on %s',
  async (server) => {
    cpSync(join(FIXTURE, '../0.10.0', server), root, { recursive: true })
    const pace = { signal, isUrgent: true }
    const key = readFileSync(join(root, 'volumes/key'), 'utf8')
    const store = directoryStore('server', root, () => server)
    const repository = (await store.find(key, 'default/till')) ?? expect.fail('the repository was not found')
    const snapshots = (await listSnapshots(repository, pace)).toSorted((a, b) => a.at - b.at)
    expect(snapshots).toMatchObject([{ machine: 'node-1' }, { machine: 'node-2', at: 1_799_581_366_000 }])

    for (const [i, { id }] of snapshots.entries()) {
      await restoreSnapshot(repository, id, join(root, id), pace)
      expect(readFileSync(join(root, id, 'pvc-1_default_till/books'), 'utf8')).toBe(
        ['monday\n', 'tuesday\n'][i],
      )
    }
  },
)

it('a disk encrypted by muster 0.3.0 can still be unlocked with its recovery key or through an unlock server', async () => {
  const places = encryptedDiskPaths(root)
  cpSync(join(FIXTURE, 'disk/tang'), places.tang, { recursive: true })
  cpSync(join(FIXTURE, 'disk/header.gz'), `${places.device}.gz`)
  await execa('gunzip', [`${places.device}.gz`])
  await unlockWithRecoveryKey(places.device, readFileSync(join(FIXTURE, 'disk/recovery-key'), 'utf8'), null)

  const { key } = await new TangKeys(places).offerFor('a')
  expect((await new Luks(places.device).read()).bindings).toMatchObject([{ owner: 'a', key }])

  // The port is stored in the binding and cannot vary, so each test process uses its own loopback address.
  const host = [127, 64 + (process.pid >> 16), (process.pid >> 8) & 255, process.pid & 255].join('.')
  const address = `${host}:${UNLOCK_SERVER_PORT}`
  const tang = execa(
    'systemd-socket-activate',
    ['-l', address, '-a', '--inetd', '/usr/libexec/tangd', places.tang],
    { reject: false },
  )
  onTestFinished(() => void tang.kill('SIGKILL'))
  await until('tang', () => execa('curl', ['-sf', '--noproxy', '*', `http://${address}/adv`]))
  // The real lookup would broadcast on this computer's LAN.
  vi.spyOn(Clevis.prototype, 'find').mockResolvedValue([host])
  expect(await checkDisk(places, signal)).toMatchObject({
    isProtected: true,
    keepers: [{ name: 'node-2', fault: null }],
  })
})
