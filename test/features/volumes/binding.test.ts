import { expect, it } from 'vitest'
import { withdrawVolume } from '../../../src/features/volumes/kubernetes/binding.ts'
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
  await withdrawVolume({ request }, terminating, async () => undefined)
  expect(methods).toEqual(['GET', 'PATCH', 'GET'])
})
