/** Reads the apps from Kubernetes: a fixed number of lists, however many apps there are. */

import * as z from 'zod'
import type { Volume } from '../../../core/status/apps/volumes.ts'
import type { Placement, Workloads } from '../../../core/status/apps/workloads.ts'
import { type Requests, readObject } from '../../distribution/kubernetes/objects.ts'
import {
  eventSchema,
  ingressClassSchema,
  ingressSchema,
  leaseSchema,
  nodeSchema,
  persistentVolumeSchema,
  podSchema,
  serviceSchema,
  workloadSchema,
} from './workload-schemas.ts'

/** Such a page has a few megabytes, and parsing it does not hold up the daemon's heartbeats. */
const PAGE_ITEMS = 250
/** Kubernetes supports 150,000 pods. */
const PAGES_MAX = 600

/** A kind that this Kubernetes does not serve has no objects. */
export async function listAll<T>(
  api: Requests,
  path: string,
  item: z.ZodType<T>,
  selector = {},
): Promise<T[]> {
  const schema = z.object({
    metadata: z.object({ continue: z.string().nullish() }).nullish(),
    items: z.array(item).nullish(),
  })
  const items: T[] = []
  const query = new URLSearchParams({ ...selector, limit: String(PAGE_ITEMS) })
  for (let pages = 0; pages < PAGES_MAX; pages++) {
    const page = await readObject(api, `${path}?${query}`, schema)
    for (const each of page?.items ?? []) items.push(each)
    if (!page?.metadata?.continue) return items
    query.set('continue', page.metadata.continue)
  }
  throw new Error(`${path} has more than ${PAGES_MAX * PAGE_ITEMS} objects`)
}

/** @param isBrief leaves out the pods, unless Kubernetes itself counts none that is ready for some app */
export async function readWorkloads(api: Requests, isBrief: boolean): Promise<Workloads> {
  const readAt = Date.now()
  const [deployments, statefulSets, daemonSets, services, ingresses, classes] = await Promise.all([
    listAll(api, '/apis/apps/v1/deployments', workloadSchema('Deployment')),
    listAll(api, '/apis/apps/v1/statefulsets', workloadSchema('StatefulSet')),
    listAll(api, '/apis/apps/v1/daemonsets', workloadSchema('DaemonSet')),
    listAll(api, '/api/v1/services', serviceSchema),
    listAll(api, '/apis/networking.k8s.io/v1/ingresses', ingressSchema),
    listAll(api, '/apis/networking.k8s.io/v1/ingressclasses', ingressClassSchema),
  ])
  const workloads = [...deployments, ...statefulSets, ...daemonSets]
  const isEnough = isBrief && workloads.every(({ ready, wanted }) => ready > 0 || wanted === 0)
  return {
    readAt,
    workloads,
    services,
    ingresses,
    classes,
    placement: isEnough ? null : await readPlacement(api),
  }
}

export const readVolumes = (api: Requests): Promise<Volume[]> =>
  listAll(api, '/api/v1/persistentvolumes', persistentVolumeSchema)

async function readPlacement(api: Requests): Promise<Placement> {
  const [pods, nodes, leases, volumes] = await Promise.all([
    listAll(api, '/api/v1/pods', podSchema),
    listAll(api, '/api/v1/nodes', nodeSchema),
    listAll(api, '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases', leaseSchema),
    readVolumes(api),
  ])
  const renewed = new Map(leases)
  const isWaiting = pods.some(({ machine, isRunning }) => machine !== null && !isRunning)
  return {
    pods,
    nodes: nodes.map((node) => ({ ...node, renewedAt: renewed.get(node.name) ?? null })),
    volumes,
    failedMounts: isWaiting ? await readFailedMounts(api) : new Map(),
  }
}

/** A pod that cannot mount a volume only says `ContainerCreating`. The cause is in an event. */
async function readFailedMounts(api: Requests): Promise<Map<string, string>> {
  // The apps are worth showing without this reason.
  const events = await listAll(api, '/api/v1/events', eventSchema, {
    fieldSelector: 'reason=FailedMount',
  }).catch(() => [])
  return new Map(
    events
      // Older kubelets repeat "Unable to attach or mount volumes: … timed out", which would hide the cause.
      .filter(({ reason, message }) => reason === 'FailedMount' && message?.startsWith('MountVolume'))
      .sort((a, b) => (a.lastTimestamp ?? 0) - (b.lastTimestamp ?? 0))
      .map(({ involvedObject, message }) => [involvedObject.uid ?? '', message ?? '']),
  )
}
