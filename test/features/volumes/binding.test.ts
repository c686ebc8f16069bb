import { expect, it } from 'vitest'
import { FakeKubernetes } from '../../../sim/volumes/kubernetes.ts'
import { recordSchema } from '../../../src/features/volumes/core/record.ts'
import { deleteVolumeObject } from '../../../src/features/volumes/kubernetes/binding.ts'
import { dropRecord, recordName } from '../../../src/features/volumes/kubernetes/records.ts'
import { KubernetesApiError } from '../../../src/host/distribution/kubernetes/api-error.ts'

it('muster’s deletion of a PersistentVolume succeeds if the object disappears while muster is patching it', async () => {
  const terminating = {
    metadata: { name: 'pvc-till', resourceVersion: '7', deletionTimestamp: '2026-01-01T00:00:00Z' },
    spec: { persistentVolumeReclaimPolicy: 'Retain' },
  }
  const methods: string[] = []
  const request = async (method: string) => {
    if (methods.push(method) === 1) return JSON.stringify(terminating)
    throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'not found', 404)
  }
  await deleteVolumeObject({ request }, terminating, async () => undefined)
  expect(methods).toEqual(['GET', 'PATCH', 'GET'])
})

it.for([
  [409, 'after repeated attempts'],
  [403, 'refused'],
] as const)(
  'a PersistentVolume is not deleted while Kubernetes answers the change of its reclaim policy with status %i',
  async ([status, message]) => {
    const volume = {
      metadata: { name: 'pvc-till', resourceVersion: '7' },
      spec: { persistentVolumeReclaimPolicy: 'Delete' },
    }
    const methods = new Set<string>()
    const request = async (method: string) => {
      methods.add(method)
      if (method === 'GET') return JSON.stringify(volume)
      throw new KubernetesApiError('MUSTER_E_KUBERNETES_REFUSED', 'refused', status)
    }
    await expect(deleteVolumeObject({ request }, volume, async () => undefined)).rejects.toThrow(message)
    expect([...methods]).toEqual(['GET', 'PATCH'])
  },
)

it.for([
  ['is deleted if its PersistentVolume is gone', { mayDrop: true, isRecreated: false }, false],
  ['stays if a job has recreated its PersistentVolume', { mayDrop: true, isRecreated: true }, true],
  ['stays if it has changed, and is now needed', { mayDrop: false, isRecreated: false }, true],
] as const)('the backup record of a deleted claim %s', async ([, { mayDrop, isRecreated }, isKept]) => {
  const kubernetes = new FakeKubernetes()
  const record = recordSchema.parse({ volume: 'pvc-till', claim: 'shop/till', cluster: 'ours', since: 0 })
  kubernetes.put('configmaps', {
    metadata: { name: recordName('pvc-till') },
    data: { record: JSON.stringify(record) },
  })
  if (isRecreated) kubernetes.put('persistentvolumes', { metadata: { name: 'pvc-till' } })
  const request = async (method: string, path: string, body: unknown) =>
    JSON.stringify(kubernetes.handle(method, path, body))

  await dropRecord({ request }, 'pvc-till', () => mayDrop)
  expect(kubernetes.objects.has(`configmaps/${recordName('pvc-till')}`)).toBe(isKept)
})
