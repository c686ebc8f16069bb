import { mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import { type BackupDestination, BackupFolder } from '../../../src/features/backups/destination.ts'
import { applyRetention } from '../../../src/features/backups/external-copies.ts'
import { listBackups } from '../../../src/features/backups/list-backups.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { backupIn, GENESIS } from './fixtures.ts'
import { bucketAt } from './served-bucket.ts'

interface TestDestination {
  readonly destination: BackupDestination
  corrupt(name: string, offset?: number): void
}

function folder(): TestDestination {
  const directory = join(testDirectory(), 'usb')
  mkdirSync(directory)
  const corrupt = (name: string, offset = 9_000): void => {
    const path = join(directory, `${name}.backup`)
    const bytes = readFileSync(path)
    writeFileSync(path, bytes.fill((bytes[offset] ?? 0) ^ 1, offset, offset + 1))
  }
  return { destination: new BackupFolder('usb', directory, false), corrupt }
}

async function s3(): Promise<TestDestination> {
  const { bucket, s3: destination } = await bucketAt()
  bucket.page = 1
  const corrupt = (name: string, offset = 9_000): void => {
    const bytes = bucket.objects.get(`shop 12/${name}.backup`)?.bytes
    bytes?.fill((bytes[offset] ?? 0) ^ 1, offset, offset + 1)
  }
  return { destination, corrupt }
}

describe.each([
  ['a folder', folder],
  ['an S3 bucket', s3],
])('%s as a backup destination', (_, make) => {
  it('stores, lists, returns and removes backups, and records when they were verified', async () => {
    const { destination } = await make()
    expect(await destination.list()).toEqual([])
    const before = Date.now() - 2_000
    const own = testDirectory()
    const backups = [await backupIn(own, 'first'), await backupIn(own, 'second.one')]
    for (const { path, ...backup } of backups) await destination.put(backup, path)
    const list = await destination.list()
    expect(list.map(({ id }) => id).sort()).toEqual(backups.map(({ id }) => id).sort())
    for (const { verifiedAt } of list) expect(verifiedAt).toBeGreaterThan(before)
    const back = join(own, 'back')
    await destination.fetch('second.one', back)
    expect(readFileSync(back)).toEqual(readFileSync(backups[1]?.path ?? ''))
    await destination.remove('first')
    expect((await destination.list()).map(({ about }) => about.name)).toEqual(['second.one'])
  })

  it('lists a backup with a damaged header as unreadable, unless another destination has a readable copy', async () => {
    const { destination, corrupt } = await make()
    const { path, ...backup } = await backupIn(testDirectory())
    await destination.put(backup, path)
    corrupt('first', 0)
    expect(await listBackups([destination], [])).toEqual({
      backups: [],
      silent: [],
      unreadable: [{ name: 'first', place: destination.name }],
    })
    const other = folder().destination
    await other.put(backup, path)
    expect((await listBackups([destination, other], [])).unreadable).toEqual([])
  })

  it.for([
    ['was damaged on this server', /damaged/],
    ['is a different backup', /differs from the original/],
  ] as const)('verifies no copy and leaves no temporary file if the source %s', async ([fault, message]) => {
    const { destination } = await make()
    const own = testDirectory()
    const { path, ...backup } = await backupIn(own)
    if (fault === 'is a different backup') await backupIn(own)
    else writeFileSync(path, 'x', { flag: 'a' })

    await expect(destination.put(backup, path)).rejects.toThrow(message)
    expect((await destination.list()).filter(({ verifiedAt }) => verifiedAt !== null)).toEqual([])
    expect(readdirSync(own).sort()).toEqual(['first.sealed', 'snapshot'])
  })

  it('returns a corrupted backup file as it is, and leaves verification to the caller', async () => {
    const { destination, corrupt } = await make()
    const { path, ...backup } = await backupIn(testDirectory())
    await destination.put(backup, path)
    corrupt('first')
    const back = join(testDirectory(), 'back')
    await destination.fetch('first', back)
    expect(readFileSync(back).equals(readFileSync(path))).toBe(false)
  })
})

describe('a backup folder', () => {
  it('keeps a backup that a user has renamed, although retention would delete it', async () => {
    const directory = testDirectory()
    const place = new BackupFolder('usb', directory, false)
    for (const [at, name] of ['a', 'b', 'c'].entries()) {
      const { path, ...backup } = await backupIn(testDirectory(), name, at, 100)
      await place.put(backup, path)
    }
    renameSync(join(directory, 'a.backup'), join(directory, 'mine.backup'))

    await applyRetention(place, { id: GENESIS }, 1, { clock: SYSTEM_CLOCK, log: vi.fn(), count: vi.fn() })
    expect(
      readdirSync(directory)
        .filter((name) => name.endsWith('.backup'))
        .sort(),
    ).toEqual(['c.backup', 'mine.backup'])
  })

  it('keeps its copy of a backup, and no partial file, if storing that backup again fails', async () => {
    const directory = testDirectory()
    const place = new BackupFolder('usb', directory, false)
    const { path, ...backup } = await backupIn(testDirectory())
    await place.put(backup, path)
    writeFileSync(path, 'x', { flag: 'a' })

    await expect(place.put(backup, path)).rejects.toThrow('damaged')
    expect(readdirSync(directory).sort()).toEqual(['first.backup', 'first.backup.verified'])
    expect((await place.verify('first')).id).toBe(backup.id)
  })

  it('is reported as unreadable, and is not created, if its path does not exist (for example, on an unmounted disk)', async () => {
    const directory = join(testDirectory(), 'not-mounted')
    const place = new BackupFolder(directory, directory, false)
    const { path, ...backup } = await backupIn(testDirectory())
    await expect(place.put(backup, path)).rejects.toThrow(/cannot be read/)
    await expect(place.list()).rejects.toThrow(/not-mounted cannot be read/)
  })

  it('is listed as having no backups if it contains only unrelated files, and those files are not deleted', async () => {
    const directory = testDirectory()
    writeFileSync(join(directory, 'letter.backup'), 'Dear shop')
    writeFileSync(join(directory, 'letter.txt'), 'Dear shop')
    expect(await new BackupFolder('usb', directory, false).list()).toEqual([])
    expect(readdirSync(directory)).toHaveLength(2)
  })
})

it('a backup folder that is a mount point takes no backup until its disk is mounted', async () => {
  const [root, point] = [testDirectory(), testDirectory()]
  putFile(join(root, 'etc/fstab'), `LABEL=usb ${point} ext4 nofail`)
  const destination = new BackupFolder('usb', point, false, root)
  const { path, ...backup } = await backupIn(testDirectory(), 'first')
  await expect(destination.put(backup, path)).rejects.toThrow(`the disk at ${point} is not mounted`)
  await expect(destination.subfolder('images').put(backup, path)).rejects.toThrow('is not mounted')
  expect(readdirSync(point)).toEqual([])
  putFile(join(root, 'proc/self/mountinfo'), `1 1 8:1 / ${point} rw - ext4 /dev/sdb rw`)
  await destination.put(backup, path)
  expect(await destination.list()).toHaveLength(1)
})

it.for([
  ['list', 'unlisted'],
  ['read', 'forbidden'],
] as const)(
  'the test of a bucket deletes its object even if the credentials cannot %s it',
  async ([verb, state]) => {
    const { bucket, s3: destination } = await bucketAt()
    vi.spyOn(bucket[state], 'has').mockReturnValue(true)
    await expect(destination.probe()).rejects.toThrow(`cannot ${verb} a test object`)
    expect(bucket.objects.size).toBe(0)
  },
)
