/**
 * Keeps new pods off a lost machine, until its kubelet is back. The taint's value is the version of the kubelet's
 * last lease, and a label of the same name finds such Nodes.
 *
 * The Node's condition Ready is left to Kubernetes. If muster set it, a newly elected controller manager would mark
 * all pods there as not ready, also a database that is reachable again; and one that ran on would mark none, also
 * where muster did not get that far.
 */
import { LOST } from '../../../core/kubernetes/tolerations.ts'
import { nodePath } from '../kubernetes/api.ts'
import { listObjects, patchObject, type Requests, readObject } from '../kubernetes/objects.ts'
import { leaseSchema, type NodeObject, nodeSchema } from '../kubernetes/schemas.ts'

const NO_LEASE = 'none'

async function leaseOf(api: Requests, { metadata }: NodeObject): Promise<string> {
  const path = `/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/${encodeURIComponent(metadata.name)}`
  return (await readObject(api, path, leaseSchema))?.metadata.resourceVersion ?? NO_LEASE
}

const lostAt = ({ spec }: NodeObject): string | undefined =>
  spec.taints.find(({ key }) => key === LOST)?.value

export const hasReportedSince = async (api: Requests, node: NodeObject): Promise<boolean> =>
  lostAt(node) !== undefined && lostAt(node) !== (await leaseOf(api, node))

export async function taintAsLost(api: Requests, node: NodeObject): Promise<void> {
  const lease = await leaseOf(api, node)
  if (lostAt(node) !== lease) await setTaint(api, node, lease)
}

/** @returns the names of the Nodes that keep their taint */
export async function untaintReturned(api: Requests, isAlive: (name: string) => boolean): Promise<string[]> {
  const still: string[] = []
  for (const node of await listObjects(api, '/api/v1/nodes', nodeSchema, { labelSelector: LOST })) {
    const { name } = node.metadata
    const isBack = isAlive(name) && (lostAt(node) === NO_LEASE || lostAt(node) !== (await leaseOf(api, node)))
    if (isBack) await setTaint(api, node, null)
    else still.push(name)
  }
  return still
}

async function setTaint(api: Requests, node: NodeObject, value: string | null): Promise<void> {
  const others = node.spec.taints.filter(({ key }) => key !== LOST)
  await patchObject(api, nodePath(node.metadata.name), node, {
    metadata: { labels: { [LOST]: value === null ? null : 'true' } },
    spec: { taints: value === null ? others : [...others, { key: LOST, value, effect: 'NoSchedule' }] },
  })
}
