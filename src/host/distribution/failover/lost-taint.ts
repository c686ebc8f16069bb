/**
 * Taints the Node of a failed or stalled machine, so that no pods are scheduled there until its kubelet is back. The
 * taint stores the resourceVersion of the kubelet's Lease, so a different version shows that the kubelet is back. The
 * Node also gets a label, so that a label selector can find the tainted Nodes. Its value tells the two causes apart.
 *
 * muster does not set the Node to NotReady, because the effect would depend on the state of kube-controller-manager. A
 * newly elected instance would mark all of the Node's pods as not ready, even pods that are reachable again. An
 * instance that was already running would skip its usual step of marking the Node's pods as not ready.
 */
import { LOST_NODE_TAINT } from '../../../core/kubernetes/tolerations.ts'
import { nodePath } from '../kubernetes/api.ts'
import { type ApiRequester, listObjects, patchObject, readObject } from '../kubernetes/objects.ts'
import { leaseSchema, type NodeObject, nodeSchema } from '../kubernetes/schemas.ts'

export const NO_LEASE = 'none'

const LABEL_VALUES = { failed: 'true', stalled: 'stalled' } as const
type Cause = keyof typeof LABEL_VALUES

/** Whether the Node is tainted because its k3s hung, and its machine has not failed since. */
export const isOnlyStalled = ({ metadata }: NodeObject): boolean =>
  metadata.labels[LOST_NODE_TAINT] === LABEL_VALUES.stalled

/** Returns the resourceVersion of the Node's Lease. A changed version shows that the kubelet has sent a heartbeat. */
export async function readLeaseVersion(api: ApiRequester, { metadata }: NodeObject): Promise<string> {
  const path = `/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/${encodeURIComponent(metadata.name)}`
  return (await readObject(api, path, leaseSchema))?.metadata.resourceVersion ?? NO_LEASE
}

const leaseVersionInTaint = ({ spec }: NodeObject): string | undefined =>
  spec.taints.find(({ key }) => key === LOST_NODE_TAINT)?.value

export const hasHeartbeatSinceTaint = async (api: ApiRequester, node: NodeObject): Promise<boolean> =>
  leaseVersionInTaint(node) !== undefined && leaseVersionInTaint(node) !== (await readLeaseVersion(api, node))

export async function taintAsLost(api: ApiRequester, node: NodeObject, cause: Cause): Promise<void> {
  const leaseVersion = await readLeaseVersion(api, node)
  const hasFailedSinceStall = cause === 'failed' && isOnlyStalled(node)
  if (leaseVersionInTaint(node) !== leaseVersion || hasFailedSinceStall) {
    await setLostTaint(api, node, { leaseVersion, cause })
  }
}

/** Removes the failover taint from Nodes whose kubelet is back. Returns the names of the Nodes that remain tainted. */
export async function untaintReturned(
  api: ApiRequester,
  isAlive: (name: string) => boolean,
): Promise<string[]> {
  const stillTainted: string[] = []
  for (const node of await listObjects(api, '/api/v1/nodes', nodeSchema, {
    labelSelector: LOST_NODE_TAINT,
  })) {
    const { name } = node.metadata
    const isBack =
      isAlive(name) &&
      (leaseVersionInTaint(node) === NO_LEASE ||
        leaseVersionInTaint(node) !== (await readLeaseVersion(api, node)))
    if (isBack) await setLostTaint(api, node, null)
    else stillTainted.push(name)
  }
  return stillTainted
}

/** Sets the taint with the Lease version as its value, and the label with the cause. Null removes both. */
async function setLostTaint(
  api: ApiRequester,
  node: NodeObject,
  taint: { readonly leaseVersion: string; readonly cause: Cause } | null,
): Promise<void> {
  const otherTaints = node.spec.taints.filter(({ key }) => key !== LOST_NODE_TAINT)
  await patchObject(api, nodePath(node.metadata.name), node, {
    metadata: { labels: { [LOST_NODE_TAINT]: taint === null ? null : LABEL_VALUES[taint.cause] } },
    spec: {
      taints:
        taint === null
          ? otherTaints
          : [...otherTaints, { key: LOST_NODE_TAINT, value: taint.leaseVersion, effect: 'NoSchedule' }],
    },
  })
}
