/**
 * Takes a PersistentVolume away from its claim, and gives it back. Kubernetes lets nobody change a volume's machine,
 * so the object must be made anew anyway. While it is gone no pod of the claim can start, whatever controls that pod,
 * and no number of replicas has to be changed or remembered.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { hasStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import { patchObject, type Requests, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { metadataSchema } from '../../../host/distribution/kubernetes/schemas.ts'
import { persistentVolumeSchema } from '../../../host/observe/health/workload-schemas.ts'

const VOLUMES = '/api/v1/persistentvolumes'
/** local-path deletes a volume's data on the machine that this names. */
const SELECTED = 'local.path.provisioner/selected-node'
/** Three steps, and some more for the writes of Kubernetes' controllers in between. */
const STEPS_MAX = 20

const objectSchema = z.object({
  metadata: metadataSchema,
  spec: z.looseObject({ persistentVolumeReclaimPolicy: z.string().optional() }),
})
const pathOf = (object: unknown): string =>
  `${VOLUMES}/${encodeURIComponent(objectSchema.parse(object).metadata.name)}`

export async function withdrawVolume(api: Requests, object: unknown): Promise<void> {
  const path = pathOf(object)
  for (let steps = 0; steps < STEPS_MAX; steps++) {
    const now = await readObject(api, path, objectSchema)
    if (now === null) return
    try {
      // First of all, or the provisioner might delete the data.
      if (now.spec.persistentVolumeReclaimPolicy !== 'Retain')
        await patchObject(api, path, now, { spec: { persistentVolumeReclaimPolicy: 'Retain' } })
      else if (now.metadata.deletionTimestamp)
        await patchObject(api, path, now, { metadata: { finalizers: null } })
      else await api.request('DELETE', path)
    } catch (error) {
      if (!hasStatus(error, 409)) throw error
    }
  }
  throw new Error('Kubernetes does not let go of the PersistentVolume')
}

/** It can be repeated, and also mends a withdrawal that was cut short. @param object as it was on the machine `from` */
export async function bindVolume(api: Requests, object: unknown, from: string, to: string): Promise<void> {
  const {
    metadata: { name, labels, annotations },
    spec,
  } = objectSchema.parse(object)
  const now = await readObject(api, pathOf(object), z.unknown())
  if (now !== null) {
    const present = objectSchema.parse(now)
    const isWhole =
      !present.metadata.deletionTimestamp &&
      present.spec.persistentVolumeReclaimPolicy === spec.persistentVolumeReclaimPolicy
    if (isWhole && persistentVolumeSchema.parse(now).machine === to) return
    await withdrawVolume(api, object)
  }
  const nodeAffinity = JSON.parse(JSON.stringify(spec.nodeAffinity), (_, value) =>
    value === from ? to : value,
  )
  await api.request('POST', VOLUMES, {
    metadata: {
      name,
      labels,
      annotations: { ...annotations, ...(SELECTED in annotations && { [SELECTED]: to }) },
    },
    spec: { ...spec, nodeAffinity },
  })
}

const claimSchema = z.object({ metadata: metadataSchema, status: z.object({ phase: z.string() }) })
const WAKE_MS = 250

/** Kubernetes looks at a claim that has lost its volume only every 15 s, or when the claim changes. */
export async function wakeClaim(api: Requests, claim: string): Promise<void> {
  const path = `/api/v1/namespaces/${claim.split('/').map(encodeURIComponent).join('/persistentvolumeclaims/')}`
  for (let steps = 0; steps < STEPS_MAX; steps++) {
    await sleep(WAKE_MS)
    const now = await readObject(api, path, claimSchema)
    if (now?.status.phase !== 'Lost') return
    await patchObject(api, path, now, {
      metadata: { annotations: { 'muster.dev/rebound': new Date().toISOString() } },
    })
  }
}
