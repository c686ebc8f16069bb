/**
 * Deletes a claim's PersistentVolume object before a restore or move, and recreates it afterwards. In between, no pod
 * that uses the claim can start, so muster does not have to scale down the app. A move also needs the new object
 * because a PersistentVolume's node affinity is immutable.
 */

import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import type { Clock } from '../../../host/base/clock.ts'
import { hasStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import { type ApiRequester, patchObject, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { metadataSchema } from '../../../host/distribution/kubernetes/schemas.ts'
import { persistentVolumeSchema } from '../../../host/observe/health/workload-schemas.ts'
import { withDirectory } from '../core/placement.ts'

export const VOLUMES_PATH = '/api/v1/persistentvolumes'
/** The local-path provisioner deletes a volume's data on the machine that this annotation names. */
const SELECTED_NODE_ANNOTATION = 'local.path.provisioner/selected-node'
/**
 * The maximum number of API writes to delete a PersistentVolume, or to get a claim rebound. A deletion takes three,
 * plus retries after conflicts.
 */
const STEPS_MAX = 20

const objectSchema = z.object({
  metadata: metadataSchema,
  spec: z.looseObject({ persistentVolumeReclaimPolicy: z.string().optional() }),
})

const volumeApiPath = (object: unknown): string =>
  `${VOLUMES_PATH}/${encodeURIComponent(objectSchema.parse(object).metadata.name)}`

/**
 * Throws if another server has taken over the volume's restore or move. Call it after reading a Kubernetes object and
 * before updating it, so that a superseded server cannot overwrite its successor's changes.
 */
type ConfirmLease = () => Promise<void>

export async function deleteVolumeObject(
  api: ApiRequester,
  object: unknown,
  confirmLease: ConfirmLease,
): Promise<void> {
  const path = volumeApiPath(object)
  for (let steps = 0; steps < STEPS_MAX; steps++) {
    const current = await readObject(api, path, objectSchema)
    if (current === null) return
    await confirmLease()
    try {
      // Set the reclaim policy to Retain before deleting the PersistentVolume, so that its data is not deleted too.
      if (current.spec.persistentVolumeReclaimPolicy !== 'Retain') {
        await patchObject(api, path, current, { spec: { persistentVolumeReclaimPolicy: 'Retain' } })
      } else if (current.metadata.deletionTimestamp) {
        await patchObject(api, path, current, { metadata: { finalizers: null } })
      } else {
        await api.request('DELETE', path, {
          preconditions: { resourceVersion: current.metadata.resourceVersion },
        })
      }
    } catch (error) {
      // Kubernetes removes the finalizer itself if the volume is not bound, so the object can disappear at any step.
      if (!hasStatus(error, 404, 409)) throw error
    }
  }
  throw new Error('could not delete the PersistentVolume after repeated attempts')
}

/**
 * Re-creates the PersistentVolume of machine `from` on machine `to`. It is idempotent, even after a partial deletion.
 */
export async function bindVolume(
  api: ApiRequester,
  object: object,
  from: string,
  to: string,
  confirmLease: ConfirmLease,
): Promise<void> {
  const {
    metadata: { name, labels, annotations },
    spec,
  } = objectSchema.parse(object)

  const path = persistentVolumeSchema.parse(object).path ?? ''

  const current = await readObject(api, volumeApiPath(object), z.unknown())
  if (current !== null) {
    const existing = objectSchema.parse(current)
    const isIntact =
      !existing.metadata.deletionTimestamp &&
      existing.spec.persistentVolumeReclaimPolicy === spec.persistentVolumeReclaimPolicy
    const directory = persistentVolumeSchema.parse(current)
    if (isIntact && directory.machine === to && directory.path === path) return await fence(api, existing)
    await deleteVolumeObject(api, object, confirmLease)
  }

  await confirmLease()
  await api.request('POST', VOLUMES_PATH, {
    ...withDirectory(object, from, { machine: to, path }),
    metadata: {
      name,
      labels,
      annotations: {
        ...annotations,
        ...(SELECTED_NODE_ANNOTATION in annotations && { [SELECTED_NODE_ANNOTATION]: to }),
      },
    },
  })
}

/**
 * Gives a PersistentVolume of any kind another spec. It is idempotent, even after a partial deletion.
 * @param stopPods runs while the PersistentVolume does not exist, so that no new pod can mount the old storage
 */
export async function replaceVolume(
  api: ApiRequester,
  object: object,
  confirmLease: ConfirmLease,
  stopPods: () => Promise<void>,
): Promise<void> {
  const existing = await readObject(api, volumeApiPath(object), objectSchema)
  const withoutClaim = ({ spec }: z.infer<typeof objectSchema>): object => ({ ...spec, claimRef: null })
  if (
    existing !== null &&
    !existing.metadata.deletionTimestamp &&
    isDeepStrictEqual(withoutClaim(existing), withoutClaim(objectSchema.parse(object)))
  ) {
    return await fence(api, existing)
  }

  await deleteVolumeObject(api, object, confirmLease)
  await stopPods()
  await confirmLease()
  await api.request('POST', VOLUMES_PATH, object)
}

/**
 * Bumps a PersistentVolume's resourceVersion, although its spec needs no change. A delayed write from a server that ran
 * the same job earlier then fails with a conflict.
 */
async function fence(api: ApiRequester, existing: z.infer<typeof objectSchema>): Promise<void> {
  const annotations = { 'muster.dev/fence': existing.metadata.resourceVersion }
  const path = `${VOLUMES_PATH}/${encodeURIComponent(existing.metadata.name)}`
  await patchObject(api, path, existing, { metadata: { annotations } })
}

const claimSchema = z.object({ metadata: metadataSchema, status: z.object({ phase: z.string() }) })
const REBIND_POLL_INTERVAL_MS = 250

/** Touches a Lost PersistentVolumeClaim so that Kubernetes rebinds it now, and not up to 15 s later. */
export async function triggerClaimRebind(api: ApiRequester, clock: Clock, claim: string): Promise<void> {
  const path = `/api/v1/namespaces/${claim.split('/').map(encodeURIComponent).join('/persistentvolumeclaims/')}`
  for (let steps = 0; steps < STEPS_MAX; steps++) {
    await clock.sleep(REBIND_POLL_INTERVAL_MS)
    const current = await readObject(api, path, claimSchema)
    if (current?.status.phase !== 'Lost') return
    await patchObject(api, path, current, {
      metadata: { annotations: { 'muster.dev/rebound': new Date(clock.now()).toISOString() } },
    })
  }
}
