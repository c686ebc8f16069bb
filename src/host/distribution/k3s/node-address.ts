/**
 * Corrects the InternalIP of Nodes. k3s exits if no interface has that IP, and its cloud controller would correct it
 * only 15 s after startup. A restored datastore contains old addresses, which may now belong to other machines.
 */
import { type KubernetesNode, nodePath } from '../kubernetes/api.ts'
import { nullOnStatus } from '../kubernetes/api-error.ts'
import type { ApiRequester } from '../kubernetes/objects.ts'

/**
 * The two Node annotations from which k3s' cloud controller reads the node's IP. They must have the same value. The
 * kubelet writes PROVIDED_IP_ANNOTATION.
 */
const INTERNAL_IP_ANNOTATION = 'k3s.io/internal-ip'
const PROVIDED_IP_ANNOTATION = 'alpha.kubernetes.io/provided-node-ip'
const UNSPECIFIED_IP = '0.0.0.0'

/** Sets the Node's InternalIP. Returns false if the Node already has that address. */
export async function setInternalIp(
  node: KubernetesNode,
  address: string,
  api: ApiRequester,
): Promise<boolean> {
  const otherAddresses = node.addresses.filter(({ type }) => type !== 'InternalIP')
  if (node.addresses.some((entry) => entry.type === 'InternalIP' && entry.address === address)) return false

  const addresses = [{ type: 'InternalIP', address }, ...otherAddresses]
  await patchStatus(
    node,
    { [INTERNAL_IP_ANNOTATION]: address, [PROVIDED_IP_ANNOTATION]: address },
    addresses,
    api,
  )
  return true
}

/** Clears the Node's addresses. The cloud controller then ignores the Node until its kubelet reports an address. */
export async function clearAddress(node: KubernetesNode, api: ApiRequester): Promise<void> {
  await patchStatus(node, { [PROVIDED_IP_ANNOTATION]: UNSPECIFIED_IP }, null, api)
}

async function patchStatus(
  { name }: KubernetesNode,
  annotations: Readonly<Record<string, string>>,
  addresses: KubernetesNode['addresses'] | null,
  api: ApiRequester,
): Promise<void> {
  const patch = { metadata: { annotations }, status: { addresses } }
  await nullOnStatus(404, api.request('PATCH', `${nodePath(name)}/status`, patch))
}
