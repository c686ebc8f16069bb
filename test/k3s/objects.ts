/** Kubernetes objects and images that work on both the fake and the real k3s. */
import { expect } from 'vitest'
import { SLEEP_IMAGE } from '../../lab/k3s/provision.ts'
import { writeImages } from '../../lab/kubernetes/images.ts'
import { type K3sMachine, TIMEOUT_MS } from './machines.ts'
import { testedK3s } from './tested-program.ts'

const POLL = { timeout: TIMEOUT_MS, interval: 500 }
const READY = { type: 'Ready', status: 'True' }
const AIRGAP_IMAGE = 'lab.test/airgap:1'

export const SLEEPING_POD = {
  terminationGracePeriodSeconds: 1,
  containers: [{ name: 'sleep', image: SLEEP_IMAGE }],
}

/**
 * Creates a pod on `nodeName`, and waits until the pod is ready. The pod's controller has an API group that does not
 * exist, so the real Kubernetes neither garbage-collects nor replaces the pod.
 */
export async function createPod(
  server: K3sMachine,
  nodeName: string,
  controllerKind: string | null,
  metadata: { readonly name: string; readonly namespace?: string; readonly labels?: object },
): Promise<void> {
  const pods = `/api/v1/namespaces/${metadata.namespace ?? 'default'}/pods`
  const owner = { apiVersion: 'lab.test/v1', kind: controllerKind, name: 'owner', uid: 'u', controller: true }
  const pod = {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { ...metadata, ownerReferences: controllerKind === null ? [] : [owner] },
    spec: { ...SLEEPING_POD, nodeName },
    // The fake stores this status, and the real API server ignores it.
    status: { phase: 'Running', conditions: [READY] },
  }
  // A new cluster rejects pods until the namespace has its default service account.
  await expect.poll(() => server.call('POST', pods, pod), POLL).toMatchObject({ status: 201 })
  const conditions = async (): Promise<unknown> =>
    JSON.parse((await server.call('GET', `${pods}/${metadata.name}`)).text).status.conditions
  await expect.poll(conditions, POLL).toContainEqual(expect.objectContaining(READY))
}

/** Returns the PersistentVolumeClaim that binds to `localVolume(name, …)`. */
export const localClaim = (name: string): object => ({
  metadata: { name },
  spec: {
    accessModes: ['ReadWriteOnce'],
    resources: { requests: { storage: '1Gi' } },
    storageClassName: '',
    volumeName: `pvc-${name}`,
  },
})

/** Writes a small image archive. Machines must receive it under the name `airgap.tar`. */
export const writeAirgapArchive = (path: string): Promise<void> =>
  writeImages(path, [{ names: [AIRGAP_IMAGE], files: [], command: [] }])

/** Waits until the server's Node lists the image of `writeAirgapArchive`. The fake lists the archive's name instead. */
export async function expectAirgapImage(server: K3sMachine): Promise<void> {
  const name = testedK3s.binary === null ? 'fake/airgap.tar' : AIRGAP_IMAGE
  await expect.poll(() => server.raw(`/api/v1/nodes/${server.host.name}`), POLL).toContain(`"${name}"`)
}
