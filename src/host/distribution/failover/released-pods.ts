/**
 * Replaces the last pod of a Service without deleting it first, because its machine may be back before another pod
 * is ready. Without the label of its template, its ReplicaSet lets go of it and starts another, and the Service keeps it.
 *
 *     released ──another pod serves──▶ deleted
 *         └──────its kubelet is back──▶ its ReplicaSet has it again, and ends the pod that is not ready
 *
 * All that is needed for the second step is written on the pod, so any server can take it.
 */
import * as z from 'zod'
import { patchObject, pathOf, type Requests, readObject } from '../kubernetes/objects.ts'
import { deletePod, listPods, podPath } from '../kubernetes/pods.ts'
import type { Pod } from '../kubernetes/schemas.ts'
import { lastPodsOn, readSlices } from './endpoints.ts'

const TEMPLATE = 'pod-template-hash'
/** As a label it keeps the template's hash, and as an annotation the ReplicaSet's name. */
const RELEASED = 'muster.dev/released'

/** Has the pod's controller start another one. */
export async function replacePod(api: Requests, pod: Pod, isLast: boolean): Promise<void> {
  const { labels } = pod.metadata
  if (RELEASED in labels) return
  if (!isLast || !(TEMPLATE in labels)) return await deletePod(api, pod.metadata)
  await patchObject(api, podPath(pod.metadata), pod, {
    metadata: {
      labels: { [TEMPLATE]: null, [RELEASED]: labels[TEMPLATE] },
      annotations: { [RELEASED]: pod.controller?.name },
    },
  })
}

/** @returns how many pods still wait */
export async function settleReleased(api: Requests, isBack: (node: string) => boolean): Promise<number> {
  const pods = (await listPods(api, { labelSelector: RELEASED })).filter((pod) => !pod.isTerminating)
  if (pods.length === 0) return 0
  const slices = await readSlices(api)
  const nodes = new Set(pods.map(({ spec }) => spec.nodeName))
  const last = new Set([...nodes].flatMap((node) => [...lastPodsOn(node, slices)]))
  let waiting = 0
  for (const pod of pods) {
    if (!last.has(pod.metadata.uid)) await deletePod(api, pod.metadata)
    else if (isBack(pod.spec.nodeName)) await giveBack(api, pod)
    else waiting += 1
  }
  return waiting
}

async function giveBack(api: Requests, pod: Pod): Promise<void> {
  const { namespace, labels, annotations } = pod.metadata
  const owner = pathOf('/apis/apps/v1', 'replicasets', { namespace, name: annotations[RELEASED] ?? '' })
  // Nobody else would delete the pod of an app that was removed meanwhile.
  if ((await readObject(api, owner, z.unknown())) === null) return await deletePod(api, pod.metadata)
  await patchObject(api, podPath(pod.metadata), pod, {
    metadata: {
      labels: { [TEMPLATE]: labels[RELEASED], [RELEASED]: null },
      annotations: { [RELEASED]: null },
    },
  })
}
