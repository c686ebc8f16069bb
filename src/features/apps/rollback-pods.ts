/** Replaces the pods that would keep running the broken version after a rollback. */

import * as z from 'zod'
import { containersOf, valueAtPath } from '../../config/manifest/object-checks.ts'
import { fullImageName } from '../../core/status/apps/images.ts'
import type { Clock } from '../../host/base/clock.ts'
import {
  type ApiRequester,
  namespacedObjectPath,
  type ObjectName,
  readObject,
} from '../../host/distribution/kubernetes/objects.ts'
import { deletePod, listPods } from '../../host/distribution/kubernetes/pods.ts'
import { section, text } from '../../host/distribution/kubernetes/schemas.ts'

const POLL_INTERVAL_MS = 500
const POLLS_MAX = 60

const count = z.number().default(0)
const statefulSetSchema = z.object({
  metadata: section({ generation: count }),
  spec: section({ updateStrategy: section({ type: text, rollingUpdate: section({ partition: count }) }) }),
  status: section({ observedGeneration: count, updateRevision: text, currentRevision: text }),
})

/**
 * Deletes a StatefulSet's outdated pods that are not ready, and returns their names. Kubernetes would wait for them to
 * become ready before it replaces them. `keepCurrent` spares the last revision whose pods were all ready.
 */
export async function replaceStuckPods(
  api: ApiRequester,
  clock: Clock,
  owner: ObjectName,
  keepCurrent = false,
): Promise<string[]> {
  const readStatefulSet = () =>
    readObject(api, namespacedObjectPath('/apis/apps/v1', 'statefulsets', owner), statefulSetSchema)

  let statefulSet = await readStatefulSet()
  for (
    let polls = 0;
    statefulSet !== null && statefulSet.status.observedGeneration < statefulSet.metadata.generation;
    polls++
  ) {
    if (polls === POLLS_MAX) throw new Error('Kubernetes has not processed the StatefulSet')
    await clock.sleep(POLL_INTERVAL_MS)
    statefulSet = await readStatefulSet()
  }

  // With these strategies, the user decides which pods are replaced.
  if (
    statefulSet === null ||
    statefulSet.spec.updateStrategy.type === 'OnDelete' ||
    statefulSet.spec.updateStrategy.rollingUpdate.partition > 0
  ) {
    return []
  }

  const keptRevisions = [
    statefulSet.status.updateRevision,
    ...(keepCurrent ? [statefulSet.status.currentRevision] : []),
  ]
  const labelSelector = keptRevisions.map((hash) => `controller-revision-hash!=${hash}`).join()
  const stuckPods = (await listPods(api, { namespace: owner.namespace, labelSelector })).filter(
    ({ controller, isReady, isTerminating }) =>
      controller?.kind === 'StatefulSet' && controller.name === owner.name && !isReady && !isTerminating,
  )
  for (const { metadata } of stuckPods) await deletePod(api, metadata)
  return stuckPods.map(({ metadata }) => metadata.name)
}

/** Restarts a workload like `kubectl rollout restart` if it uses one of the images, and returns whether it does. */
export async function restartIfUsing(
  api: ApiRequester,
  clock: Clock,
  workload: ObjectName & { readonly kind: string },
  images: readonly string[],
): Promise<boolean> {
  const path = namespacedObjectPath('/apis/apps/v1', `${workload.kind.toLowerCase()}s`, workload)
  const containers = containersOf(await readObject(api, path, z.unknown()))
  if (
    !containers.some((container) => images.includes(fullImageName(String(valueAtPath(container, 'image')))))
  ) {
    return false
  }

  const annotations = { 'kubectl.kubernetes.io/restartedAt': new Date(clock.now()).toISOString() }
  await api.request('PATCH', path, { spec: { template: { metadata: { annotations } } } })
  return true
}
