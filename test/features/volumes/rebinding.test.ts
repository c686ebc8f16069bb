/** Checks how a job recreates a PersistentVolume, and that a superseded job changes nothing. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import type { StoredObject } from '../../../sim/volumes/kubernetes.ts'
import { VolumeOperation } from '../../../src/features/volumes/backup-server/execute-request.ts'
import {
  bindVolume,
  deleteVolumeObject,
  replaceVolume,
} from '../../../src/features/volumes/kubernetes/binding.ts'
import {
  changeIfCurrent,
  changeRecord,
  clusterKey,
  dropRecord,
} from '../../../src/features/volumes/kubernetes/records.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api-error.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { localVolume } from '../../host/observe/health/kubernetes.ts'
import { CLAIM, savedOn, till } from './backup-fixtures.ts'
import { idleServer, orderOf, outcomeOf, TILL } from './idle-server.ts'

const KEY = 'persistentvolumes/pvc-till'
const SELECTED_NODE = 'local.path.provisioner/selected-node'

const volumeOn = (machine: string, spec: object = {}, metadata: object = {}): StoredObject => ({
  metadata: { name: 'pvc-till', annotations: { [SELECTED_NODE]: machine }, ...metadata },
  spec: { ...localVolume('till', machine).spec, persistentVolumeReclaimPolicy: 'Delete', ...spec },
})

function clusterWith(current: StoredObject | null) {
  const { server, kubernetes, state } = idleServer()
  if (current === null) kubernetes.objects.delete(KEY)
  else kubernetes.put('persistentvolumes', current)

  const writes: string[] = []
  state.before = (call) => {
    const [method = ''] = call.split(' ')
    if (method === 'DELETE')
      expect(kubernetes.objects.get(KEY)?.spec?.persistentVolumeReclaimPolicy).toBe('Retain')
    if (method !== 'GET') writes.push(method)
  }
  return { api: server.api, writes, stored: () => kubernetes.objects.get(KEY) }
}

describe('the PersistentVolume of a move', () => {
  it.for([
    ['is missing', null],
    ['is still on the old machine', volumeOn('d')],
    ['is terminating', volumeOn('c', {}, { deletionTimestamp: '2026-01-01T00:00:00Z' })],
    [
      'has the reclaim policy of a partial deletion',
      volumeOn('c', { persistentVolumeReclaimPolicy: 'Retain' }),
    ],
    ['has another path', volumeOn('c', { local: { path: '/other' } })],
  ] as const)('is recreated on the target if it %s', async ([, current]) => {
    const { api, writes, stored } = clusterWith(current)
    await bindVolume(api, volumeOn('d'), 'd', 'c', async () => undefined)
    expect(writes.at(-1)).toBe('POST')
    expect(stored()).toMatchObject(volumeOn('c'))
  })

  it('is only fenced if it is already on the target', async () => {
    const { api, writes } = clusterWith(volumeOn('c'))
    await bindVolume(api, volumeOn('d'), 'd', 'c', async () => undefined)
    expect(writes).toEqual(['PATCH'])
  })

  it('is neither deleted nor created by a server that has lost its lease', async () => {
    const lose = () => Promise.reject(new Error('superseded'))
    const [existing, missing] = [clusterWith(volumeOn('d')), clusterWith(null)]
    await expect(deleteVolumeObject(existing.api, TILL, lose)).rejects.toThrow('superseded')
    await expect(bindVolume(missing.api, TILL, 'd', 'c', lose)).rejects.toThrow('superseded')
    expect([...existing.writes, ...missing.writes]).toEqual([])
  })
})

it.for([
  ['replaced', { id: '00000000-0000-4000-8000-000000000009' }],
  ['taken over', { by: 'c' }],
  ['renewed', { at: 1 }],
  ['advanced', { step: 'swap' }],
] as const)('a server does not undo a job that was %s since the server read it', async ([, changes]) => {
  const { server, putRecord, record } = idleServer()
  putRecord({ order: orderOf() })
  const seen = { ...till('d'), name: 'pvc-till', record: record() }
  putRecord({ order: orderOf(changes) })
  const operation = new VolumeOperation(server, [seen], AbortSignal.abort())
  await expect(operation.run('undo')).rejects.toThrow('was changed or taken over')
  expect(record()?.order).toEqual(orderOf(changes))
})

it.for([
  ['is missing', null, 'POST'],
  ['has another spec', volumeOn('d'), 'POST'],
  ['is terminating', volumeOn('c', {}, { deletionTimestamp: '2026-01-01T00:00:00Z' }), 'POST'],
  ['already has the new spec', volumeOn('c', { claimRef: { name: 'till', resourceVersion: '7' } }), 'PATCH'],
] as const)(
  'a PersistentVolume that %s gets the new spec, and loses its pods only if it changes',
  async ([, current, lastWrite]) => {
    const { api, writes, stored } = clusterWith(current)
    const objectsAtPodStops: unknown[] = []
    await replaceVolume(
      api,
      volumeOn('c'),
      async () => undefined,
      async () => void objectsAtPodStops.push(stored()),
    )
    expect([writes.at(-1), objectsAtPodStops]).toEqual([lastWrite, lastWrite === 'POST' ? [undefined] : []])
    expect(stored()?.spec?.nodeAffinity).toEqual(volumeOn('c').spec?.nodeAffinity)
  },
)

describe('a volume’s record', () => {
  it.for([
    ['a request', { order: orderOf() }],
    ['a finished request', { outcome: outcomeOf('other') }],
    ['a cancellation', { cancellation: 'other' }],
    ['another backup', savedOn('b', 1)],
  ] as const)('is not changed by a backup that %s has superseded', async ([, fields]) => {
    const { server, putRecord, record } = idleServer()
    putRecord({})
    const volume = { name: 'pvc-till', claim: CLAIM, record: record() }
    putRecord(fields)
    await expect(changeIfCurrent(server, volume, () => ({ serial: 1 }))).rejects.toThrow('superseded')
    expect(record()?.serial).toBeUndefined()
  })

  it.for([
    [409, 9],
    [429, 9],
    [403, 1],
  ] as const)('whose change fails with status %i is tried %i times', async ([status, attempts]) => {
    const { server, state } = idleServer()
    let requests = 0
    state.before = () => {
      requests += 1
      throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'refused', status)
    }
    await expect(
      changeRecord(server, { name: 'pvc-till', claim: CLAIM, record: null }, () => ({})),
    ).rejects.toThrow('refused')
    expect(requests).toBe(attempts)
  })

  it('is kept while a job has withdrawn the PersistentVolume', async () => {
    const { server, kubernetes, putRecord, record } = idleServer()
    putRecord({ order: orderOf() })
    kubernetes.objects.delete(KEY)
    await dropRecord(server.api, 'pvc-till', () => true)
    expect(record()).not.toBeNull()
  })
})

it('the backup key survives a datastore restore from before its creation, and replaces another key on disk', async () => {
  const { server, kubernetes } = idleServer()
  const file = join(testDirectory(), 'key')
  const key = await clusterKey(server.api, file)
  kubernetes.objects.clear()
  expect(await clusterKey(server.api, file)).toBe(key)

  putFile(file, 'other')
  expect([await clusterKey(server.api, file), readFileSync(file, 'utf8')]).toEqual([key, key])
})
