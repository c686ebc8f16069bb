import { expect, it, vi } from 'vitest'
import { randomFrom } from '../../../sim/engine/random.ts'
import { SimulatedServer } from '../../../sim/volumes/server.ts'
import { BUCKET, Host, World } from '../../../sim/volumes/world.ts'
import type { BackupServer } from '../../../src/features/volumes/backup-server/backup-server.ts'
import {
  checkAndPrune,
  withPruneOnFullDisk,
} from '../../../src/features/volumes/backup-server/repositories.ts'
import { DAY_MS, type Snapshot } from '../../../src/features/volumes/core/snapshots.ts'
import { NoSpaceError } from '../../../src/features/volumes/free-space.ts'
import { DamagedRepository, IncompleteListing } from '../../../src/features/volumes/restic.ts'

/** Runs the routine check and pruning of the bucket, in the cluster `first`. */
function maintainBucket(tools: Partial<BackupServer['tools']>, daysSinceCheck: number | null = null) {
  const { server } = new SimulatedServer(new World(randomFrom(1, '')), new Host('a', true), new Map())
  const checkedAt = daysSinceCheck === null ? null : server.clock.now() - daysSinceCheck * DAY_MS
  return checkAndPrune(
    { ...server, tools: { ...server.tools, readBack: async () => '', ...tools } },
    server.offSiteStores[0] ?? expect.fail(),
    { address: BUCKET, password: '' },
    { place: BUCKET, fault: null, checkedAt, damage: null },
    { signal: new AbortController().signal, isUrgent: false, report: () => undefined },
  )
}

it('volume backups in an S3 bucket are recorded as damaged if restic finds corrupt data, but not if the connection to the bucket fails', async () => {
  const failingWith = (error: Error) => maintainBucket({ readBack: () => Promise.reject(error) })
  expect(await failingWith(new DamagedRepository('bad pack'))).toMatchObject({ damage: 'bad pack' })
  await expect(failingWith(new Error('connection refused'))).rejects.toThrow('could not be checked')
})

it('after disaster recovery, the new cluster prunes only its own volume backups in the S3 bucket, and keeps those of the lost cluster', async () => {
  const daily = Array.from({ length: 200 }, (_, day): Snapshot => {
    const cluster = day < 100 ? 'lost' : 'first'
    return {
      id: cluster,
      cluster,
      at: day * DAY_MS,
      kind: 'consistent',
      bytes: 1,
      machine: 'a',
      volume: 'pvc-1',
    }
  })
  const forgetAndPrune = vi.fn<BackupServer['tools']['forgetAndPrune']>()
  await maintainBucket({ listSnapshots: async () => daily, forgetAndPrune })
  expect(new Set(forgetAndPrune.mock.lastCall?.[1])).toEqual(new Set(['first']))
})

it('an off-site repository is checked and pruned only once a week, with a small sample and limited repacking', async () => {
  const tools = {
    readBack: vi.fn<BackupServer['tools']['readBack']>(),
    forgetAndPrune: vi.fn<BackupServer['tools']['forgetAndPrune']>(),
  }
  await maintainBucket(tools, 6.9)
  expect(tools.readBack).not.toHaveBeenCalled()
  expect(tools.forgetAndPrune).not.toHaveBeenCalled()

  await maintainBucket(tools, 7)
  expect(tools.readBack.mock.lastCall?.[1]).toBe(1)
  expect(tools.forgetAndPrune.mock.lastCall?.[2]).toBe('metered')
})

it('nothing is pruned from a repository in which some backups cannot be read', async () => {
  const forgetAndPrune = vi.fn<BackupServer['tools']['forgetAndPrune']>()
  await maintainBucket({
    listSnapshots: () => Promise.reject(new IncompleteListing('bad file', [])),
    forgetAndPrune,
  })
  expect(forgetAndPrune).not.toHaveBeenCalled()
})

it('a bucket that forbids deletion still counts as a checked copy', async () => {
  const copy = await maintainBucket({ forgetAndPrune: () => Promise.reject(new Error('Access Denied')) })
  expect(copy).toEqual({ place: BUCKET, fault: null, damage: null, checkedAt: expect.any(Number) })
})

it('a server whose disk is full starts no backup, and prunes without repacking', async () => {
  const host = Object.assign(new Host('a', true), { isFull: true })
  const { server } = new SimulatedServer(new World(randomFrom(1, '')), host, new Map())
  const forgetAndPrune = vi.fn<BackupServer['tools']['forgetAndPrune']>()
  const repository = { address: 'a', password: '' }
  const work = { signal: new AbortController().signal, isUrgent: false, report: () => undefined }

  const saving = withPruneOnFullDisk(
    { ...server, tools: { ...server.tools, forgetAndPrune } },
    server.localStore,
    repository,
    work,
    () => expect.fail('the backup has started'),
  )
  await expect(saving).rejects.toThrow(NoSpaceError)
  expect(forgetAndPrune).toHaveBeenCalledExactlyOnceWith(repository, [], 'none', work)
})
