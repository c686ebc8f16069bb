/** Lists, evicts and deletes pods. All code that removes a pod goes through this module. */
import type * as z from 'zod'
import { hasStatus, KubernetesApiError, nullOnStatus } from './api-error.ts'
import {
  type ApiRequester,
  type ListOptions,
  listObjects,
  namespacedObjectPath,
  type ObjectName,
} from './objects.ts'
import { type Pod, podSchema } from './schemas.ts'

export type PodReference = ObjectName & { readonly uid: string }

export const podPath = (pod: ObjectName): string => namespacedObjectPath('/api/v1', 'pods', pod)

export type PodListOptions = ListOptions & { readonly namespace?: string }

function listPodsWithSchema<T>(
  api: ApiRequester,
  { namespace, ...options }: PodListOptions,
  itemSchema: z.ZodType<T>,
): Promise<T[]> {
  const scope = namespace === undefined ? '' : `/namespaces/${encodeURIComponent(namespace)}`
  return listObjects(api, `/api/v1${scope}/pods`, itemSchema, options)
}

/** Lists pods and converts each page as it arrives, so that a large list keeps only the results in memory. */
export const mapPods = <T>(
  api: ApiRequester,
  options: PodListOptions,
  convert: (pod: Pod) => T,
): Promise<T[]> => listPodsWithSchema(api, options, podSchema.transform(convert))

export const listPods = (api: ApiRequester, options: PodListOptions): Promise<Pod[]> =>
  listPodsWithSchema(api, options, podSchema)

/** Returns the pod's PersistentVolumeClaims as `namespace/name`. */
export const claimsOf = ({ metadata, spec }: Pod): string[] =>
  spec.volumes.flatMap(({ persistentVolumeClaim: claim }) =>
    claim ? `${metadata.namespace}/${claim.claimName}` : [],
  )

/**
 * Whether a drain evicts the pod. A DaemonSet's pod would be recreated at once, a static pod belongs to the kubelet,
 * and a pod without a controller would be lost. Static pods and pods without a controller restart after the reboot.
 */
export const isDrainable = ({ metadata, isFinished, controller }: Pod): boolean =>
  !(MIRROR_POD_ANNOTATION in metadata.annotations) &&
  !isFinished &&
  controller !== null &&
  controller.kind !== 'DaemonSet'

const MIRROR_POD_ANNOTATION = 'kubernetes.io/config.mirror'

/** Evicts a pod. Returns the reason for a refusal, such as a disruption budget, or null if it is evicted or gone. */
export async function evictPod(
  api: ApiRequester,
  { namespace, name, uid }: PodReference,
  { isDryRun = false } = {},
): Promise<string | null> {
  // The UID precondition prevents the eviction of a newer pod with the same name.
  const deleteOptions = { preconditions: { uid }, ...(isDryRun && { dryRun: ['All'] }) }
  const body = { kind: 'Eviction', metadata: { name, namespace }, deleteOptions }

  const post = (apiVersion: string): Promise<string> =>
    api.request('POST', `${podPath(body.metadata)}/eviction`, { apiVersion, ...body })

  try {
    // Fall back to the policy/v1beta1 Eviction API, because Kubernetes before 1.22 rejects policy/v1 with HTTP 400.
    if ((await nullOnStatus(400, post('policy/v1'))) === null) await post('policy/v1beta1')
    return null
  } catch (error) {
    if (!(error instanceof KubernetesApiError) || error.status === null) throw error
    return hasStatus(error, 404, 409) ? null : error.message
  }
}

/**
 * Deletes a pod if it exists, ignoring disruption budgets. If a new pod with the same name has replaced the pod, the
 * call fails, unless `anyUid` is set.
 */
export async function deletePod(
  api: ApiRequester,
  pod: PodReference,
  { anyUid = false, ...options }: { readonly anyUid?: boolean; readonly gracePeriodSeconds?: number } = {},
): Promise<void> {
  const body = anyUid ? options : { ...options, preconditions: { uid: pod.uid } }
  await nullOnStatus(404, api.request('DELETE', podPath(pod), body))
}
