/**
 * Finds the Nodes of a restored datastore that match no machine, and releases their pods. The restoring server
 * annotates all Nodes, and the leader later checks each annotated Node. The annotation lets this work survive a power
 * cut or a change of leader, and excludes Nodes that register after the restore. Volumes and claims are not changed.
 */
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { type KubernetesApi, type KubernetesNode, nodePath } from '../api.ts'
import { nullOnStatus } from '../api-error.ts'
import { CORDONED } from '../nodes/drain.ts'
import { nullOnApiError } from '../observe-etcd.ts'
import { deletePod } from '../pods.ts'

/** The annotation of a Node from a backup. Its value changes from `unchecked` to `lost` when its pods are deleted. */
export const RESTORED = 'muster.dev/restored'

/** How long the pods of lost Nodes wait for all machines. Without the wait, the first machine would get every pod. */
const SPREAD_WAIT_MS = 180_000
/** How long failed requests may delay a restore. An admission webhook that has no pod yet can reject them forever. */
const ANNOTATE_MS = 30_000
const STARTUP_TAINT = /^node\.(?:cloudprovider\.)?kubernetes\.io\/(?:not-ready|unreachable|uninitialized)$/

export const isRestoring = ({ action, backup, source }: KubernetesOrder): boolean =>
  action === 'reset' && (backup !== undefined || source !== null)

export class RestoredNodes {
  readonly #hasNode: (order: KubernetesOrder) => boolean
  #annotating: { readonly epoch: number; readonly since: number } | null = null
  #waiting: { readonly epoch: number; readonly since: number } | null = null

  constructor(hasNode: (order: KubernetesOrder) => boolean) {
    this.#hasNode = hasNode
  }

  /** Annotates all Nodes, and undoes drains from the time of the backup. Returns whether the restore may finish. */
  async annotate({ epoch }: KubernetesOrder, api: KubernetesApi, now: number): Promise<boolean> {
    if (this.#annotating?.epoch !== epoch) this.#annotating = { epoch, since: now }
    return (await nullOnApiError(annotateAll(api))) !== null || now - this.#annotating.since >= ANNOTATE_MS
  }

  /** Deletes the pods of lost Nodes when that is due, and returns the names of the Nodes for the caller to delete. */
  async release(
    order: KubernetesOrder,
    nodes: readonly KubernetesNode[],
    api: KubernetesApi,
    now: number,
  ): Promise<string[]> {
    const { machines, epoch } = order
    if (machines === undefined) return []
    const lost: KubernetesNode[] = []
    for (const node of nodes.filter(({ annotations }) => RESTORED in annotations))
      if (machines.includes(node.name)) await nullOnApiError(setAnnotation(node, null, api))
      else lost.push(node)
    if (lost.length === 0) return []
    if (this.#waiting?.epoch !== epoch) this.#waiting = { epoch, since: now }
    const hasBegun = lost.some(({ annotations }) => annotations[RESTORED] === 'lost')
    const isDue = hasBegun || areAllReady(order, nodes, this.#hasNode(order))
    if (!isDue && now - this.#waiting.since < SPREAD_WAIT_MS) return []
    // Cordon all lost Nodes first, because they may still look ready to the scheduler. Failed requests are ignored,
    // because Kubernetes also deletes the pods of a deleted Node, about a minute later.
    const fresh = lost.filter(({ annotations }) => annotations[RESTORED] !== 'lost')
    const patch = { metadata: { annotations: { [RESTORED]: 'lost' } }, spec: { unschedulable: true } }
    for (const { name } of fresh) await nullOnApiError(api.patchNode(name, patch))
    for (const { name } of fresh)
      for (const { metadata } of (await nullOnApiError(api.pods(name))) ?? [])
        await nullOnApiError(deletePod(api, metadata, { gracePeriodSeconds: 0 }))
    return lost.map(({ name }) => name)
  }
}

async function annotateAll(api: KubernetesApi): Promise<void> {
  const nodes = await api.nodes()
  for (const node of nodes) if (!(RESTORED in node.annotations)) await setAnnotation(node, 'unchecked', api)
  const uncordon = { metadata: { annotations: { [CORDONED]: null } }, spec: { unschedulable: null } }
  for (const { name, annotations } of nodes) if (CORDONED in annotations) await api.patchNode(name, uncordon)
}

/** Patches the status subresource, which admission webhooks rarely intercept. */
async function setAnnotation(
  { name }: KubernetesNode,
  value: string | null,
  api: KubernetesApi,
): Promise<void> {
  const patch = { metadata: { annotations: { [RESTORED]: value } } }
  await nullOnStatus(404, api.request('PATCH', `${nodePath(name)}/status`, patch))
}

/** Whether all servers have joined, and all machines that run a kubelet can take pods. */
function areAllReady(
  { machines = [], servers, members }: KubernetesOrder,
  nodes: readonly KubernetesNode[],
  serversHaveNodes: boolean,
): boolean {
  const usable = nodes.filter(
    ({ ready, taints }) => ready && !taints.some(({ key }) => STARTUP_TAINT.test(key)),
  )
  const withoutKubelet = serversHaveNodes ? [] : servers
  const done = new Set([...usable, ...withoutKubelet].map(({ name }) => name))
  return members.length + 1 >= servers.length && machines.every((name) => done.has(name))
}
