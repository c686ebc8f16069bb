import { readdirSync } from 'node:fs'
import { expect, it, vi } from 'vitest'
import { BackupAfterRestore } from '../../../src/features/backups/after-restore.ts'
import { testDirectory } from '../../directories.ts'
import { GENESIS } from './fixtures.ts'

it('the backup after a restore stays due across a restart, and is retried a minute after a failure', async () => {
  let now = 0
  const directory = testDirectory()
  const cluster = { self: { id: 'a' }, isReady: true, lastRestore: { index: 8, node: 'a', state: 'done' } }
  const options = { directory, cluster: () => cluster, clock: { now: () => now, monotonic: () => now } }
  const save = vi.fn().mockRejectedValueOnce(new Error('etcd is down'))
  const start = () => new BackupAfterRestore(options as never, { save } as never)
  await start().recordRequest(GENESIS, 7)

  const restarted = start()
  await expect(restarted.reconcile()).rejects.toThrow('etcd is down')
  now = 59_000
  await restarted.reconcile()
  expect([save.mock.calls.length, restarted.isDue]).toEqual([1, true])

  now = 60_000
  await restarted.reconcile()
  expect(save).toHaveBeenLastCalledWith(expect.stringMatching(/^after-restore-19700101-000100-/), GENESIS)
  expect([restarted.isDue, readdirSync(directory)]).toEqual([false, []])
})
