/**
 * The ConfigMap with the Corefile. On k3s the Corefile imports `coredns-custom`, and on k0s it imports nothing.
 */
import type { KubernetesKind } from '../../src/core/base/settings.ts'
import { CONFIG_MAPS, KubeError, type Objects } from './objects.ts'

const OWN = `.:53 {
    errors
    health
    ready
    kubernetes cluster.local in-addr.arpa ip6.arpa {
      pods insecure
      fallthrough in-addr.arpa ip6.arpa
    }
    forward . /etc/resolv.conf
    cache 30
    loop
    reload
    loadbalance
}
`
const COREFILES: Readonly<Record<KubernetesKind, string>> = {
  k3s: `${OWN}import /etc/coredns/custom/*.server\n`,
  k0s: OWN,
}

/** Creates the ConfigMap without overwriting later changes. */
export async function makeCoreDns(objects: Objects, kind: KubernetesKind): Promise<void> {
  const metadata = { name: 'coredns', namespace: 'kube-system' }
  try {
    await objects.create(CONFIG_MAPS, 'kube-system', { metadata, data: { Corefile: COREFILES[kind] } })
  } catch (error) {
    if (!(error instanceof KubeError && error.reason === 'AlreadyExists')) throw error
  }
}
