/**
 * Sets each Node's addresses from the annotations that k3s writes at startup (pkg/cloudprovider, and the Kubernetes
 * node controller). A Node stays unchanged if its kubelet provided a different address.
 */
import { log } from '../kubernetes/log.ts'
import { type Kube, NODES, type Objects } from '../kubernetes/objects.ts'
import { PROVIDED_NODE_IP } from '../kubernetes/registration.ts'

export const INTERNAL = 'k3s.io/internal-ip'
export const EXTERNAL = 'k3s.io/external-ip'
export const HOSTNAME = 'k3s.io/hostname'

const TYPES = { [INTERNAL]: 'InternalIP', [EXTERNAL]: 'ExternalIP', [HOSTNAME]: 'Hostname' } as const

export async function syncNodeAddresses(objects: Objects): Promise<void> {
  for (const { metadata } of await objects.list(NODES, '')) {
    const { name, annotations = {} } = metadata
    const provided = annotations[PROVIDED_NODE_IP]
    if (annotations[INTERNAL] === undefined) continue
    if (provided !== undefined && provided !== annotations[INTERNAL]) {
      const why = `failed to get node address from cloud provider that matches ip: ${provided}`
      log('error', `Failed to update node addresses for node "${name}": ${why}`)
      continue
    }
    const addresses = Object.entries(TYPES).flatMap(([key, type]) =>
      (annotations[key]?.split(',') ?? []).map((address) => ({ type, address })),
    )
    await objects.change(
      NODES,
      '',
      name,
      (old): Kube => ({
        ...old,
        status: { ...(old.status as object | undefined), addresses },
      }),
    )
  }
}
