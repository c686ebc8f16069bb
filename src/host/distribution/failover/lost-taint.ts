/**
 * Keeps new pods off a lost machine, until its kubelet is back. The taint's value is the version of the kubelet's
 * last lease, and a label of the same name finds such Nodes.
 *
 * The Node's condition Ready is left to Kubernetes. If muster set it, a newly elected controller manager would mark
 * all pods there as not ready, also a database that is reachable again; and one that ran on would mark none, also
 * where muster did not get that far.
 */
import * as z from 'zod'
import { LOST } from '../../../core/kubernetes/tolerations.ts'
import { nodePath } from '../kubernetes/api.ts'
import { listObjects, metadataSchema, patchObject, type Requests, readObject } from '../kubernetes/objects.ts'

const nodeSchema = z.object({
  metadata: metadataSchema,
  spec: z
    .object({ taints: z.array(z.looseObject({ key: z.string(), value: z.string().optional() })).default([]) })
    .prefault({}),
})
export type TaintedNode = z.infer<typeof nodeSchema>

export const readNode = (api: Requests, name: string): Promise<TaintedNode | null> =>
  readObject(api, nodePath(name), nodeSchema)

const NO_LEASE = 'none'

async function leaseOf(api: Requests, { metadata }: TaintedNode): Promise<string> {
  const path = `/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/${encodeURIComponent(metadata.name)}`
  return (
    (await readObject(api, path, z.object({ metadata: metadataSchema })))?.metadata.resourceVersion ??
    NO_LEASE
  )
}

const lostAt = ({ spec }: TaintedNode): string | undefined =>
  spec.taints.find(({ key }) => key === LOST)?.value

export const hasReportedSince = async (api: Requests, node: TaintedNode): Promise<boolean> =>
  lostAt(node) !== undefined && lostAt(node) !== (await leaseOf(api, node))

export async function taintAsLost(api: Requests, node: TaintedNode): Promise<void> {
  const lease = await leaseOf(api, node)
  if (lostAt(node) !== lease) await setTaint(api, node, lease)
}

/** @returns the names of the Nodes that keep their taint */
export async function untaintReturned(api: Requests, isAlive: (name: string) => boolean): Promise<string[]> {
  const still: string[] = []
  for (const node of await listObjects(
    api,
    `/api/v1/nodes?labelSelector=${encodeURIComponent(LOST)}`,
    nodeSchema,
  )) {
    const { name } = node.metadata
    const isBack = isAlive(name) && (lostAt(node) === NO_LEASE || lostAt(node) !== (await leaseOf(api, node)))
    if (isBack) await setTaint(api, node, null)
    else still.push(name)
  }
  return still
}

async function setTaint(api: Requests, node: TaintedNode, value: string | null): Promise<void> {
  const others = node.spec.taints.filter(({ key }) => key !== LOST)
  await patchObject(api, nodePath(node.metadata.name), node, {
    metadata: { labels: { [LOST]: value === null ? null : 'true' } },
    spec: { taints: value === null ? others : [...others, { key: LOST, value, effect: 'NoSchedule' }] },
  })
}
