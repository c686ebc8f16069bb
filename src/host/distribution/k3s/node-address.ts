/**
 * Corrects the InternalIP of Nodes. k3s exits if no interface has that IP, and its cloud controller would correct it
 * only 15 s after startup. A restored datastore contains old addresses, which may now belong to other machines.
 */
import { type KubernetesApi, KubernetesApiError, type KubernetesNode, nodePath } from '../kubernetes/api.ts'

/** The Node annotations that k3s' cloud controller reads. The kubelet writes the second, and both must agree. */
const INTERNAL_IP = 'k3s.io/internal-ip'
const PROVIDED_IP = 'alpha.kubernetes.io/provided-node-ip'
const UNSPECIFIED_IP = '0.0.0.0'

type Api = Pick<KubernetesApi, 'request'>

export async function setInternalIp(node: KubernetesNode, address: string, api: Api): Promise<boolean> {
  const others = node.addresses.filter(({ type }) => type !== 'InternalIP')
  if (node.addresses.some((one) => one.type === 'InternalIP' && one.address === address)) return false
  const addresses = [{ type: 'InternalIP', address }, ...others]
  await patchStatus(node, { [INTERNAL_IP]: address, [PROVIDED_IP]: address }, addresses, api)
  return true
}

/** Clears the Node's addresses. The cloud controller then ignores the Node until its kubelet reports an address. */
export async function clearAddress(node: KubernetesNode, api: Api): Promise<void> {
  await patchStatus(node, { [PROVIDED_IP]: UNSPECIFIED_IP }, null, api)
}

async function patchStatus(
  { name }: KubernetesNode,
  annotations: Readonly<Record<string, string>>,
  addresses: KubernetesNode['addresses'] | null,
  api: Api,
): Promise<void> {
  try {
    await api.request('PATCH', `${nodePath(name)}/status`, {
      metadata: { annotations },
      status: { addresses },
    })
  } catch (error) {
    if (!(error instanceof KubernetesApiError && error.status === 404)) throw error
  }
}
