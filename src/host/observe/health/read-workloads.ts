/**
 * Reads how workloads are doing, for the status, `--wait`, rollouts, drains and serving checks. The number of list
 * calls does not depend on the number of apps.
 */

import type * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { Volume } from '../../../core/status/apps/volumes.ts'
import type { AppPod, Observation, Placement, Workloads } from '../../../core/status/apps/workloads.ts'
import {
  getLocalApiClient,
  type LocalApiClient,
  type LocalControlPlane,
} from '../../distribution/control-plane.ts'
import { type ApiRequester, listObjects } from '../../distribution/kubernetes/objects.ts'
import { mapPods, type PodListOptions } from '../../distribution/kubernetes/pods.ts'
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
const VOLUMES_PATH = '/api/v1/persistentvolumes'
const ROOT_CAUSE_LENGTH_MAX = 240

/** Reads from this server's Kubernetes API. After any failure, the whole result is unknown. */
export async function observeKubernetes<T>(
  controlPlane: Pick<LocalControlPlane, 'kubeconfig'>,
  read: (client: LocalApiClient) => Promise<T>,
): Promise<Observation<T>> {
  try {
    return { state: 'known', value: await read(await getLocalApiClient(controlPlane)) }
  } catch (error) {
    return { state: 'unknown', reason: errorText(error) }
  }
}

/**
 * @param isBrief skips listing pods and nodes, unless some workload has no ready replica
 * @param list reads the large collections, by default from the API server
 */
export async function readWorkloads(
  api: ApiRequester,
  isBrief: boolean,
  list: ListCollection = (path, schema) => listObjects(api, path, schema),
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
  const skipsPlacement =
    isBrief && workloads.every(({ ready, wanted: desired }) => ready > 0 || desired === 0)
  return {
    readAt,
    workloads,
    services,
    ingresses,
    classes,
    placement: skipsPlacement ? null : await readPlacement(api, list),
  }
}

export const readPods = async (api: ApiRequester, options: PodListOptions): Promise<readonly AppPod[]> =>
  await withStartErrors(api, await mapPods(api, options, toAppPod))

export const readVolumes = (api: ApiRequester): Promise<Volume[]> =>
  listObjects(api, VOLUMES_PATH, persistentVolumeSchema)

async function readPlacement(api: ApiRequester, list: ListCollection): Promise<Placement> {
  const [pods, nodes, leases, volumes] = await Promise.all([
    list('/api/v1/pods', appPodSchema),
    list('/api/v1/nodes', appNodeSchema),
    listObjects(api, '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases', leaseSchema),
    list(VOLUMES_PATH, persistentVolumeSchema),
  ])
  const leaseRenewals = new Map(leases.map(({ metadata, spec }) => [metadata.name, spec.renewTime]))
  return {
    pods: await withStartErrors(api, pods),
    nodes: nodes.map((node) => ({ ...node, renewedAt: leaseRenewals.get(node.name) ?? null })),
    volumes,
    evictions: nodes.some(({ pressures }) => pressures.length > 0) ? await readEvictions(api) : [],
  }
}

/** Lists events, oldest first. A failure is ignored, because app health is still useful without them. */
async function readEvents(api: ApiRequester, reason: string): Promise<z.infer<typeof eventSchema>[]> {
  const query = { fieldSelector: `reason=${reason}` }
  const events = await listObjects(api, '/api/v1/events', eventSchema, query).catch(() => [])
  return events
    .filter((event) => event.reason === reason)
    .sort((a, b) => (a.lastTimestamp ?? 0) - (b.lastTimestamp ?? 0))
}

/** Reads evictions from events, because StatefulSets and DaemonSets delete their evicted pods at once. */
const readEvictions = async (api: ApiRequester): Promise<Placement['evictions']> =>
  (await readEvents(api, 'Evicted'))
    // The kubelet gives the same reason when it refuses a new pod.
    .filter(({ message }) => message.startsWith('The node was low on resource'))
    .map(({ involvedObject: { namespace, name }, source }) => ({ namespace, name, machine: source.host }))

/** Adds sandbox and mount errors from events, because the status of such a pod only says `ContainerCreating`. */
export async function withStartErrors(
  api: ApiRequester,
  pods: readonly AppPod[],
): Promise<readonly AppPod[]> {
  if (!pods.some((pod) => pod.awaitsSandbox || (pod.machine !== null && !pod.isRunning))) return pods

  const messagesByPod = (events: readonly z.infer<typeof eventSchema>[]): Map<string, string> =>
    new Map(events.map(({ involvedObject, message }) => [involvedObject.uid, message]))

  const sandboxErrors = messagesByPod(await readEvents(api, 'FailedCreatePodSandBox'))
  // Keep only MountVolume errors, which name the cause. Older kubelets follow them with generic timeout events.
  const mountErrors = messagesByPod(
    (await readEvents(api, 'FailedMount')).filter(({ message }) => message.startsWith('MountVolume')),
  )

  return pods.map((pod) => {
    const sandbox = pod.awaitsSandbox ? sandboxErrors.get(pod.uid) : undefined
    const sandboxError =
      sandbox && `its sandbox cannot be created on ${pod.machine}: ${extractRootCause(sandbox)}`
    return { ...pod, sandboxError, mountError: mountErrors.get(pod.uid) }
  })
}

/** Shortens a kubelet's chain of errors from the front, because the root cause is at the end. */
export function extractRootCause(message: string): string {
  const text = message.replace(/rpc error: code = \w+ desc = |"?[0-9a-f]{64}"?/g, '')
  return text.length > ROOT_CAUSE_LENGTH_MAX ? text.slice(-ROOT_CAUSE_LENGTH_MAX).replace(/^.*?: /, '') : text
}
