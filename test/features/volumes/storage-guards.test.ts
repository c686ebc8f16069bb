/** Checks when a backup location refuses a write, and when a job leaves a repository or a record alone. */
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { S3_REGION } from '../../../lab/s3/bucket.ts'
import { VolumeOperation } from '../../../src/features/volumes/backup-server/execute-request.ts'
import { serveRepository } from '../../../src/features/volumes/backup-server/rest-server.ts'
import { Scheduler } from '../../../src/features/volumes/backup-server/scheduler.ts'
import { bucketStore, folderStores } from '../../../src/features/volumes/backup-server/stores.ts'
import { nextPlacementAction, placedOn } from '../../../src/features/volumes/core/placement.ts'
import { readInventory } from '../../../src/features/volumes/kubernetes/inventory.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { bucketAt } from '../backups/served-bucket.ts'
import { backupOn, CLAIM, savedOn } from './backup-fixtures.ts'
import { idleServer, orderOf, TILL, TILL_PATH } from './idle-server.ts'

const { signal } = new AbortController()
/** Keeps restic from running. */
const CANCELLED_JOB = { signal: AbortSignal.abort(), isUrgent: true }

it.for([
  ['config', 'fulfilled', true],
  ['index/1', 'rejected', true],
  ['snapshots/1', 'rejected', true],
  ['locks/1', 'rejected', false],
] as const)(
  'a bucket’s repository with %s loses its key only if it was never used',
  async ([file, status, keepsKey]) => {
    const { bucket, port, keys } = await bucketAt()
    const path = `shop/volumes/2c70e12b/${CLAIM}`
    for (const name of [file, 'keys/1'])
      bucket.objects.set(`${path}/${name}`, { bytes: Buffer.from('1'), at: new Date() })
    const store = bucketStore({
      address: `http://127.0.0.1:${port}/backups/shop`,
      region: S3_REGION,
      credentialsFile: keys,
      origin: { caFile: null, env: {} },
      signal,
    })

    const [result] = await Promise.allSettled([store.findOrCreate('key', CLAIM, CANCELLED_JOB)])
    expect([result.status, bucket.objects.has(`${path}/keys/1`)]).toEqual([status, keepsKey])
  },
)

it('a backup folder that a reboot would erase can be read, but not written', async () => {
  const [root, folder] = [testDirectory(), testDirectory()]
  putFile(join(root, 'proc/self/mountinfo'), `1 1 0:1 / ${folder} rw - tmpfs tmpfs rw`)
  putFile(join(folder, 'volumes/2c70e12b', CLAIM, 'config'), '')
  const [store] = folderStores({ folder, refusesVolatileFolder: true }, root)

  expect(await store?.find('key', CLAIM)).toHaveProperty('address')
  await expect(store?.findOrCreate('key', CLAIM, CANCELLED_JOB)).rejects.toThrow(folder)
})

it('an upload of unknown size is refused', async () => {
  const directory = testDirectory()
  putFile(join(directory, 'config'), 'config')
  const options = { host: '127.0.0.1', mayAppend: true, signal, onBytes: () => undefined }

  const result = await serveRepository({ address: directory, password: '' }, options, async ({ address }) => {
    const { origin, password } = new URL(address.replace('rest:', ''))
    const headers = { authorization: `Basic ${btoa(`muster:${password}`)}` }
    const body = new Blob(['contents']).stream()
    const request = { method: 'POST', headers, body, duplex: 'half' }
    return (await fetch(`${origin}/data/${'0'.repeat(64)}`, request)).status
  })
  expect(result.given).toBe(411)
})

it.for([
  ['its recreated claim has no job', CLAIM, null, true],
  ['another claim has a job', 'shop/old', orderOf(), true],
  ['its recreated claim has a job', CLAIM, orderOf(), false],
] as const)('whether a deleted volume’s backups are copied while %s', async ([, claim, order, isCopied]) => {
  const { server, putRecord } = idleServer()
  putRecord({ ...savedOn('a', 0), claim }, 'old')
  putRecord({ ...savedOn('bc', 0), order })
  const log = vi.fn()
  const withServer = () => Promise.reject(new Error('the job has started'))

  const scheduler = new Scheduler({ clock: server.clock, log, withServer, wake: () => undefined })
  await scheduler.reconcile({ ...server, key: async () => 'key' }, signal)
  expect(log.mock.calls.some(([, , { job }]) => job === 'copy deleted')).toBe(isCopied)
})

it.for([
  ['a restore in place keeps', 'd', 'ours', 5],
  ['a restore to another machine resets', 'c', 'ours', 0],
  ['a disaster recovery resets', 'd', 'lost', 0],
] as const)('%s the time since which the volume has had its directory', async ([, to, cluster, since]) => {
  const { server, putRecord, record } = idleServer()
  const order = orderOf({ step: 'bind', to, snapshot: backupOn('a', 1) })
  putRecord({ order, cluster, since: 5 })
  Object.assign(server.placements, { publish: async () => undefined, keep: async () => undefined })
  // Only short waits end by themselves, so that no deadline expires.
  Object.assign(server.clock, {
    sleep: (ms: number, ended?: AbortSignal) =>
      new Promise((resolve, reject) => {
        if (ms <= 1_000) setImmediate(resolve)
        ended?.addEventListener('abort', reject)
      }),
  })

  for (const volume of (await readInventory(server.api)).volumes) {
    await new VolumeOperation(server, [volume], signal).run('finish')
  }
  expect(record()).toMatchObject({ since, outcome: { ok: true } })
})

it('a retained volume without a claim is not taken for storage that is not local', () => {
  const facts = { placement: null, onDisk: null, isRepairing: false, epoch: 1, cluster: 'ours' }
  const placement = placedOn('d', { claim: CLAIM, machine: 'd', path: TILL_PATH, object: TILL }, facts)
  const objects = new Map([['pvc-till', { claim: CLAIM, isReserved: false }]])
  expect(
    nextPlacementAction({ ...facts, placement, claim: null, volume: null, otherStorage: null, objects }),
  ).toBeNull()
})
