/**
 * Finds objects that were deleted or taken over by another app after their manifest was applied. k3s and k0s do not
 * notice this, because they never recheck an unchanged manifest.
 */
import type { KubernetesKind } from '../../core/base/settings.ts'
import type { ApiRequester } from '../../host/distribution/kubernetes/objects.ts'
import type { AppObject, Stray } from './app-report.ts'
import { ClusterObjects, type StoredObject } from './cluster-objects.ts'
import { K0S_STACK_LABEL } from './k0s-stacks.ts'
import type { DesiredObject } from './manifest-content.ts'

/** The details of an applied Kubernetes object that are needed to check later whether it still exists. */
export interface AppliedObject {
  readonly object: AppObject
  readonly apiVersion: string
  /** True for a Job with `ttlSecondsAfterFinished`, which Kubernetes deletes by itself. */
  readonly isTransient: boolean
}

export const toAppliedObject = ({ apiVersion, value, ...object }: DesiredObject): AppliedObject => ({
  object,
  apiVersion,
  isTransient: 'ttlSecondsAfterFinished' in Object(Reflect.get(value, 'spec')),
})

const READ_OWNER: Readonly<Record<KubernetesKind, (stored: StoredObject) => string | undefined>> = {
  k3s: ({ metadata }) => metadata.annotations['objectset.rio.cattle.io/owner-name'],
  k0s: ({ metadata }) => metadata.labels[K0S_STACK_LABEL],
}

export async function findStrays(
  api: ApiRequester,
  kind: KubernetesKind,
  owner: string,
  knownObjects: readonly AppliedObject[],
): Promise<Stray[]> {
  const cluster = new ClusterObjects(api, 'default')
  const strays: Stray[] = []
  for (const { object, apiVersion, isTransient } of knownObjects) {
    const stored = await cluster.readMetadata({ ...object, apiVersion })
    const isDeleted = stored === null || stored.metadata.deletionTimestamp != null
    if (isDeleted && !isTransient) strays.push({ object, fate: 'deleted' })
    if (isDeleted) continue

    const storedOwner = READ_OWNER[kind](stored)
    const hasOtherOwner = storedOwner != null && storedOwner !== owner
    if (hasOtherOwner) strays.push({ object, fate: 'taken' })
  }
  return strays
}
