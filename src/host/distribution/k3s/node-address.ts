/**
 * Corrects the InternalIP of Nodes. k3s exits if no interface has that IP, and its cloud controller would correct it
 * only 15 s after startup. A restored datastore contains old addresses, which may now belong to other machines.
 */
import { type KubernetesNode, nodePath } from '../kubernetes/api.ts'
import { nullOnStatus } from '../kubernetes/api-error.ts'
import type { Requests } from '../kubernetes/objects.ts'

/**
 * The two Node annotations from which k3s' cloud controller reads the node's IP. They must have the same value. The
 * kubelet writes PROVIDED_IP.
 */
const INTERNAL_IP = 'k3s.io/internal-ip'
const PROVIDED_IP = 'alpha.kubernetes.io/provided-node-ip'
const UNSPECIFIED_IP = '0.0.0.0'

export async function setInternalIp(node: KubernetesNode, address: string, api: Requests): Promise<boolean> {
  const others = node.addresses.filter(({ type }) => type !== 'InternalIP')
  if (node.addresses.some((one) => one.type === 'InternalIP' && one.address === address)) return false
  const addresses = [{ type: 'InternalIP', address }, ...others]
  await patchStatus(node, { [INTERNAL_IP]: address, [PROVIDED_IP]: address }, addresses, api)
  return true
}

/** Clears the Node's addresses. The cloud controller then ignores the Node until its kubelet reports an address. */
export async function clearAddress(node: KubernetesNode, api: Requests): Promise<void> {
  await patchStatus(node, { [PROVIDED_IP]: UNSPECIFIED_IP }, null, api)
}

async function patchStatus(
  { name }: KubernetesNode,
  annotations: Readonly<Record<string, string>>,
  addresses: KubernetesNode['addresses'] | null,
  api: Requests,
): Promise<void> {
  const patch = { metadata: { annotations }, status: { addresses } }
  await nullOnStatus(404, api.request('PATCH', `${nodePath(name)}/status`, patch))
}
