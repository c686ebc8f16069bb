/**
 * Finds the Nodes of a restored datastore whose machines no longer exist, and deletes their pods so that they are
 * rescheduled. The restoring server annotates all Nodes, and the leader later checks each annotated Node. The
 * annotation lets this work survive a power cut or a change of leader, and excludes Nodes that register after the
 * restore. Volumes and claims are not changed.
 */
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { type KubernetesApi, type KubernetesNode, nodePath } from '../api.ts'
import { nullOnStatus } from '../api-error.ts'
import { CORDONED_ANNOTATION } from '../nodes/drain.ts'
import { nullOnApiError } from '../observe-etcd.ts'
import { deletePod } from '../pods.ts'

/**
 * The annotation that marks a Node as restored from a backup. Its value starts as `unchecked`, and becomes `lost` when
 * muster deletes the Node's pods because the Node's machine no longer exists.
 */
export const RESTORED_ANNOTATION = 'muster.dev/restored'

/**
 * After a restore, how long muster waits for all machines to be ready before it reschedules the pods of machines that
 * no longer exist. Without the wait, the first ready machine would get all of those pods.
 */
const SPREAD_TIMEOUT_MS = 180_000
/**
 * How long a restore keeps trying to annotate the restored Nodes before it continues anyway. An admission webhook whose
 * pod is not running yet could otherwise block the restore forever.
 */
const ANNOTATE_TIMEOUT_MS = 30_000
const STARTUP_TAINT = /^node\.(?:cloudprovider\.)?kubernetes\.io\/(?:not-ready|unreachable|uninitialized)$/

/** Whether the datastore is being rebuilt from a backup or from a local snapshot (`source`), not from its own data. */
export const isRestoring = ({ action, backup, source }: KubernetesSpec): boolean =>
  action === 'reset' && (backup !== undefined || source !== null)

export class RestoredNodes {
  /** Whether this machine runs a kubelet. On the leader, that tells whether servers have Nodes at all. */
  readonly #hasNode: (spec: KubernetesSpec) => boolean
  /** When {@link annotate} was first called for the current restore, which `epoch` identifies. */
  #annotating: { readonly epoch: number; readonly since: number } | null = null
  /** When {@link release} first found Nodes without a machine after the current restore. */
  #waiting: { readonly epoch: number; readonly since: number } | null = null

  constructor(hasNode: (spec: KubernetesSpec) => boolean) {
    this.#hasNode = hasNode
  }

  /**
   * Annotates all Nodes as restored from a backup, and uncordons those that muster had cordoned when the backup was
   * taken. Returns true once this has succeeded or timed out.
   */
  async annotate({ epoch }: KubernetesSpec, api: KubernetesApi, now: number): Promise<boolean> {
    if (this.#annotating?.epoch !== epoch) this.#annotating = { epoch, since: now }
    return (
      (await nullOnApiError(annotateAll(api))) !== null || now - this.#annotating.since >= ANNOTATE_TIMEOUT_MS
    )
  }

  /**
   * Releases the workloads of restored Nodes whose machines no longer exist: cordons those Nodes and deletes their
   * pods, once the current machines are ready or a timeout has passed. Returns the names of those Nodes, which the
   * caller then deletes. Nodes whose machines still exist only lose the annotation.
   */
  async release(
    spec: KubernetesSpec,
    nodes: readonly KubernetesNode[],
    api: KubernetesApi,
    now: number,
  ): Promise<string[]> {
    const { machines, epoch } = spec
    if (machines === undefined) return []

    const lostNodes: KubernetesNode[] = []
    for (const node of nodes.filter(({ annotations }) => RESTORED_ANNOTATION in annotations)) {
      if (machines.includes(node.name)) await nullOnApiError(setAnnotation(node, null, api))
      else lostNodes.push(node)
    }
    if (lostNodes.length === 0) return []

    if (this.#waiting?.epoch !== epoch) this.#waiting = { epoch, since: now }
    const hasBegun = lostNodes.some(({ annotations }) => annotations[RESTORED_ANNOTATION] === 'lost')
    const isDue = hasBegun || areAllReady(spec, nodes, this.#hasNode(spec))
    if (!isDue && now - this.#waiting.since < SPREAD_TIMEOUT_MS) return []

    // Cordon the Nodes whose machines no longer exist before deleting their pods, or the scheduler could place the
    // replacements there. Ignore API errors: these Nodes are deleted next, and Kubernetes removes any remaining pods
    // about a minute later.
    const newlyLostNodes = lostNodes.filter(({ annotations }) => annotations[RESTORED_ANNOTATION] !== 'lost')
    const patch = {
      metadata: { annotations: { [RESTORED_ANNOTATION]: 'lost' } },
      spec: { unschedulable: true },
    }
    for (const { name } of newlyLostNodes) await nullOnApiError(api.patchNode(name, patch))
    for (const { name } of newlyLostNodes) {
      for (const { metadata } of (await nullOnApiError(api.pods(name))) ?? []) {
        await nullOnApiError(deletePod(api, metadata, { gracePeriodSeconds: 0 }))
      }
    }

    return lostNodes.map(({ name }) => name)
  }
}

async function annotateAll(api: KubernetesApi): Promise<void> {
  const nodes = await api.nodes()
  for (const node of nodes) {
    if (!(RESTORED_ANNOTATION in node.annotations)) await setAnnotation(node, 'unchecked', api)
  }

  const uncordon = {
    metadata: { annotations: { [CORDONED_ANNOTATION]: null } },
    spec: { unschedulable: null },
  }
  for (const { name, annotations } of nodes) {
    if (CORDONED_ANNOTATION in annotations) await api.patchNode(name, uncordon)
  }
}

/**
 * Sets or removes the annotation that marks a Node as restored. The patch goes to the status subresource, which
 * admission webhooks rarely intercept, because a webhook's pod may not be running after a restore.
 */
async function setAnnotation(
  { name }: KubernetesNode,
  value: string | null,
  api: KubernetesApi,
): Promise<void> {
  const patch = { metadata: { annotations: { [RESTORED_ANNOTATION]: value } } }
  await nullOnStatus(404, api.request('PATCH', `${nodePath(name)}/status`, patch))
}

/** Whether the cluster is complete again after a restore: all servers have joined, and all kubelets can accept pods. */
function areAllReady(
  { machines = [], servers, members }: KubernetesSpec,
  nodes: readonly KubernetesNode[],
  serversHaveNodes: boolean,
): boolean {
  const usableNodes = nodes.filter(
    ({ ready, taints }) => ready && !taints.some(({ key }) => STARTUP_TAINT.test(key)),
  )
  const withoutKubelet = serversHaveNodes ? [] : servers
  const readyNames = new Set([...usableNodes, ...withoutKubelet].map(({ name }) => name))
  // `members` lists the datastore members other than this server, so add one for this server.
  return members.length + 1 >= servers.length && machines.every((name) => readyNames.has(name))
}
