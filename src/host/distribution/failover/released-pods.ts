/**
 * Replaces the last pod of a Service when the pod's machine has failed. The old pod is not deleted at first, because
 * the machine may return before a new pod is ready. Instead, muster removes the `pod-template-hash` label: the
 * ReplicaSet then disowns the pod and starts another, while the Service still selects the old pod.
 *
 * The old pod is deleted once another pod serves. If the machine returns first, the label is restored, and the
 * ReplicaSet deletes whichever pod is not ready. All state is stored on the pod, so any server can finish the work.
 */
import * as z from 'zod'
import { type ApiRequester, namespacedObjectPath, patchObject, readObject } from '../kubernetes/objects.ts'
import { deletePod, listPods, podPath } from '../kubernetes/pods.ts'
import type { Pod } from '../kubernetes/schemas.ts'
import { lastServingPodsOn, readEndpointSlices } from './endpoints.ts'

const TEMPLATE_HASH_LABEL = 'pod-template-hash'
/**
 * The key of the label and the annotation on a pod that a failover detached from its ReplicaSet. The label stores the
 * pod's template hash, and the annotation stores the ReplicaSet's name.
 */
export const RELEASED_POD_KEY = 'muster.dev/released'

/**
 * Makes the pod's controller create a replacement by deleting the pod. The last pod of a Service (`isLast`) is detached
 * from its ReplicaSet instead, so that it can serve again if its machine returns.
 */
export async function replacePod(api: ApiRequester, pod: Pod, isLast: boolean): Promise<void> {
  const { labels } = pod.metadata
  if (RELEASED_POD_KEY in labels) return
  if (!isLast || !(TEMPLATE_HASH_LABEL in labels)) return await deletePod(api, pod.metadata)

  await patchObject(api, podPath(pod.metadata), pod, {
    metadata: {
      labels: { [TEMPLATE_HASH_LABEL]: null, [RELEASED_POD_KEY]: labels[TEMPLATE_HASH_LABEL] },
      annotations: { [RELEASED_POD_KEY]: pod.controller?.name },
    },
  })
}

/** Deletes or reattaches the pods that a failover detached from their ReplicaSet. Returns how many remain. */
export async function resolveReleasedPods(
  api: ApiRequester,
  isBack: (node: string) => boolean,
): Promise<number> {
  const pods = (await listPods(api, { labelSelector: RELEASED_POD_KEY })).filter((pod) => !pod.isTerminating)
  if (pods.length === 0) return 0

  const slices = await readEndpointSlices(api)
  const nodes = new Set(pods.map(({ spec }) => spec.nodeName))
  const lastServingPods = new Set([...nodes].flatMap((node) => [...lastServingPodsOn(node, slices)]))

  let waitingPods = 0
  for (const pod of pods) {
    if (!lastServingPods.has(pod.metadata.uid)) await deletePod(api, pod.metadata)
    else if (isBack(pod.spec.nodeName)) await reattachPod(api, pod)
    else waitingPods += 1
  }
  return waitingPods
}

async function reattachPod(api: ApiRequester, pod: Pod): Promise<void> {
  const { namespace, labels, annotations } = pod.metadata
  const replicaSetPath = namespacedObjectPath('/apis/apps/v1', 'replicasets', {
    namespace,
    name: annotations[RELEASED_POD_KEY] ?? '',
  })
  // Delete the detached pod if its former ReplicaSet is gone. The pod has no owner, so Kubernetes would never delete
  // it.
  if ((await readObject(api, replicaSetPath, z.unknown())) === null) return await deletePod(api, pod.metadata)

  await patchObject(api, podPath(pod.metadata), pod, {
    metadata: {
      labels: { [TEMPLATE_HASH_LABEL]: labels[RELEASED_POD_KEY], [RELEASED_POD_KEY]: null },
      annotations: { [RELEASED_POD_KEY]: null },
    },
  })
}
