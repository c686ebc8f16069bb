import { mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { backupProblems } from '../../../src/features/backups/backup-problems.ts'
import { isBackupUploader } from '../../../src/features/backups/core/schedule.ts'
import { BackupFolder } from '../../../src/features/backups/destination.ts'
import { ExternalCopies } from '../../../src/features/backups/external-copies.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { testDirectory } from '../../directories.ts'
import { backupIn, GENESIS } from './fixtures.ts'

const CLUSTER = { id: GENESIS, self: { name: 'rack-1' }, servers: [{ name: 'rack-1', alive: true }] }

/** Creates local backups with these names, and an off-site destination whose folder does not exist yet. */
async function setUp(names: readonly string[], keep = 8) {
  const directory = join(testDirectory(), 'usb')
  const place = new BackupFolder('usb', directory, false)
  const local = new BackupFolder('here', join(testDirectory(), 'backups'), true)
  const backups = []
  for (const [i, name] of names.entries()) {
    const { path, ...backup } = await backupIn(testDirectory(), name, 1_000 + i)
    await local.put(backup, path)
    backups.push(backup)
  }
  const externalCopies = new ExternalCopies(
    [place],
    local,
    { put: async () => undefined, prune: async () => undefined },
    keep,
    {
      clock: SYSTEM_CLOCK,
      log: () => undefined,
      count: () => undefined,
    },
  )
  const problems = () => backupProblems(null, null, externalCopies.missingBackups)
  const copiedNames = async () => (await place.list()).map(({ about }) => about.name).sort()
  return { directory, place, local, backups, externalCopies, problems, copiedNames }
}

it('if an off-site backup destination is unavailable, muster warns, and copies all missed datastore backups once the destination is available again', async () => {
  const { directory, backups, externalCopies, problems, copiedNames } = await setUp(['a', 'b', 'c'])
  for (const backup of backups) await externalCopies.put(CLUSTER, backup)
  expect(problems()).toMatchObject([
    {
      code: 'backup.not-copied.usb',
      message: expect.stringMatching(/usb, which is missing 3 of them: .*usb/),
    },
  ])
  mkdirSync(directory)
  await externalCopies.put(CLUSTER, backups[2] ?? expect.fail())
  expect(problems()).toMatchObject([{ message: expect.stringContaining('is missing 2 of them') }])
  await externalCopies.retryMissing(CLUSTER)
  expect([await copiedNames(), problems()]).toEqual([['a', 'b', 'c'], []])
})

it('if an off-site destination lacks three datastore backups and retention keeps two, muster copies only the newest two', async () => {
  const { directory, backups, externalCopies, problems, copiedNames } = await setUp(['a', 'b', 'c'], 2)
  mkdirSync(directory)
  await externalCopies.retryMissing(CLUSTER)
  await externalCopies.put(CLUSTER, backups[0] ?? expect.fail())
  expect([await copiedNames(), problems()]).toEqual([['b', 'c'], []])
})

it('if an off-site destination already has a different backup with the same name, muster does not overwrite that backup and still copies the other backups', async () => {
  const { directory, place, externalCopies, problems, copiedNames } = await setUp(['a', 'b'])
  mkdirSync(directory)
  const theirs = await backupIn(testDirectory(), 'b')
  await place.put(theirs, theirs.path)
  await externalCopies.retryMissing(CLUSTER)
  expect(await copiedNames()).toEqual(['a', 'b'])
  expect((await place.list()).map(({ id }) => id)).toContain(theirs.id)
  expect(problems()).toMatchObject([
    { message: expect.stringContaining('there is already another backup called b') },
  ])
  rmSync(directory, { recursive: true })
})

it('an unreachable server’s datastore backups are copied off site by the reachable server whose name sorts first', () => {
  const servers = [
    { name: 'rack-3', alive: true },
    { name: 'rack-2', alive: true },
    { name: 'rack-1', alive: false },
  ]
  const senders = (maker: string) =>
    servers.filter(({ name }) => isBackupUploader(maker, name, servers)).map(({ name }) => name)
  expect([senders('rack-3'), senders('rack-1'), senders('gone')]).toEqual([
    ['rack-3'],
    ['rack-2'],
    ['rack-2'],
  ])
})

it('a backup that retention has deleted from the server is no longer reported as missing off site', async () => {
  const { directory, local, backups, externalCopies, problems, copiedNames } = await setUp(['a', 'b'])
  for (const backup of backups) await externalCopies.put(CLUSTER, backup)
  await local.remove('a')
  mkdirSync(directory)
  await externalCopies.retryMissing(CLUSTER)
  expect([await copiedNames(), problems()]).toEqual([['b'], []])
})

it('a new backup counts as copied even if an expired backup cannot be deleted from the destination', async () => {
  const { directory, backups, externalCopies, problems, copiedNames } = await setUp(['a', 'b'], 1)
  mkdirSync(directory)
  await externalCopies.put(CLUSTER, backups[0] ?? expect.fail())
  rmSync(join(directory, 'a.backup.verified'))
  mkdirSync(join(directory, 'a.backup.verified'))

  await externalCopies.put(CLUSTER, backups[1] ?? expect.fail())
  expect([await copiedNames(), problems()]).toEqual([['a', 'b'], []])
})

it('a copy that its folder does not list counts as neither stored nor verified', async () => {
  const directory = testDirectory()
  const { path, ...backup } = await backupIn(testDirectory(), 'a')
  // A folder does not list a file whose name differs from the name in its header.
  const renamed = { ...backup, about: { ...backup.about, name: 'b' } }

  await expect(new BackupFolder('usb', directory, false).put(renamed, path)).rejects.toThrow(
    'does not list the stored copy',
  )
  expect(readdirSync(directory)).toEqual(['b.backup'])
})
