/** Reads workloads from the Kubernetes API. The number of list calls does not depend on the number of apps. */

import type * as z from 'zod'
import type { Volume } from '../../../core/status/apps/volumes.ts'
import type { Placement, Workloads } from '../../../core/status/apps/workloads.ts'
import { listObjects, type Requests } from '../../distribution/kubernetes/objects.ts'
import { eventSchema, leaseSchema, podSchema } from '../../distribution/kubernetes/schemas.ts'
import type { ListCollection } from '../../distribution/kubernetes/watched-lists.ts'
import {
  appNodeSchema,
  ingressClassSchema,
  ingressSchema,
  persistentVolumeSchema,
  serviceSchema,
  toAppPod,
  workloadSchema,
} from './workload-schemas.ts'

const deploymentSchema = workloadSchema('Deployment')
const statefulSetSchema = workloadSchema('StatefulSet')
const daemonSetSchema = workloadSchema('DaemonSet')
const appPodSchema = podSchema.transform(toAppPod)
const VOLUMES = '/api/v1/persistentvolumes'

/**
 * @param isBrief skips listing pods and nodes, unless some workload has no ready replica
 * @param list reads the large collections, by default from the API server
 */
export async function readWorkloads(
  api: Requests,
  isBrief: boolean,
  list: ListCollection = (path, item) => listObjects(api, path, item),
): Promise<Workloads> {
  const readAt = Date.now()
  const [deployments, statefulSets, daemonSets, services, ingresses, classes] = await Promise.all([
    list('/apis/apps/v1/deployments', deploymentSchema),
    list('/apis/apps/v1/statefulsets', statefulSetSchema),
    list('/apis/apps/v1/daemonsets', daemonSetSchema),
    list('/api/v1/services', serviceSchema),
    list('/apis/networking.k8s.io/v1/ingresses', ingressSchema),
    // Always ask the API server for this short list, so that the read fails if the server hangs or has no quorum.
    listObjects(api, '/apis/networking.k8s.io/v1/ingressclasses', ingressClassSchema),
  ])
  const workloads = [...deployments, ...statefulSets, ...daemonSets]
  const isEnough = isBrief && workloads.every(({ ready, wanted }) => ready > 0 || wanted === 0)
  return {
    readAt,
    workloads,
    services,
    ingresses,
    classes,
    placement: isEnough ? null : await readPlacement(api, list),
  }
}

export const readVolumes = (api: Requests): Promise<Volume[]> =>
  listObjects(api, VOLUMES, persistentVolumeSchema)

async function readPlacement(api: Requests, list: ListCollection): Promise<Placement> {
  const [pods, nodes, leases, volumes] = await Promise.all([
    list('/api/v1/pods', appPodSchema),
    list('/api/v1/nodes', appNodeSchema),
    listObjects(api, '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases', leaseSchema),
    list(VOLUMES, persistentVolumeSchema),
  ])
  const renewed = new Map(leases.map(({ metadata, spec }) => [metadata.name, spec.renewTime]))
  const isWaiting = pods.some(({ machine, isRunning }) => machine !== null && !isRunning)
  return {
    pods,
    nodes: nodes.map((node) => ({ ...node, renewedAt: renewed.get(node.name) ?? null })),
    volumes,
    failedMounts: isWaiting ? await readFailedMounts(api) : new Map(),
    evictions: nodes.some(({ pressures }) => pressures.length > 0) ? await readEvictions(api) : [],
  }
}

/** Lists events, oldest first. A failure is ignored, because app health is still useful without them. */
async function readEvents(api: Requests, reason: string): Promise<z.infer<typeof eventSchema>[]> {
  const query = { fieldSelector: `reason=${reason}` }
  const events = await listObjects(api, '/api/v1/events', eventSchema, query).catch(() => [])
  return events
    .filter((event) => event.reason === reason)
    .sort((a, b) => (a.lastTimestamp ?? 0) - (b.lastTimestamp ?? 0))
}

/** Reads evictions from events, because StatefulSets and DaemonSets delete their evicted pods at once. */
const readEvictions = async (api: Requests): Promise<Placement['evictions']> =>
  (await readEvents(api, 'Evicted'))
    // The kubelet gives the same reason when it refuses a new pod.
    .filter(({ message }) => message.startsWith('The node was low on resource'))
    .map(({ involvedObject: { namespace, name }, source }) => ({ namespace, name, machine: source.host }))

/** Reads mount errors from events, because a pod that cannot mount a volume only reports `ContainerCreating`. */
async function readFailedMounts(api: Requests): Promise<Map<string, string>> {
  const events = await readEvents(api, 'FailedMount')
  return new Map(
    events
      // Keep only MountVolume errors, which name the cause. Older kubelets follow them with generic timeout events.
      .filter(({ message }) => message.startsWith('MountVolume'))
      .map(({ involvedObject, message }) => [involvedObject.uid, message]),
  )
}
