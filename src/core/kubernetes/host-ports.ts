/** Lists the ports that Kubernetes uses on a machine, and finds the ports that two programs both need. */
import { type ClusterSettings, isKubernetes } from '../base/settings.ts'
import { clusterK3sSettings } from './k3s-settings.ts'

export interface PortUse {
  /** For example `7946/tcp`. */
  readonly port: string
  /** What needs the port, as the subject of a sentence. */
  readonly user: string
  /** The configuration key that sets the port, if it is one of muster's. */
  readonly key?: string | undefined
}

type Cluster = Pick<ClusterSettings, 'distribution' | 'k3s'>

const tcp = (user: string, ...ports: number[]): PortUse[] =>
  ports.map((port) => ({ port: `${port}/tcp`, user }))

/** Returns the ports on which etcd, k3s or k0s always listen on a server. */
export function distributionPorts({ distribution, k3s }: Cluster): PortUse[] {
  const etcd = distribution === 'none' || k3s?.external === true ? [] : tcp('etcd', 2379, 2380)
  if (!isKubernetes(distribution)) return etcd

  const common = [...etcd, ...tcp('the Kubernetes API', 6443), ...tcp('the kubelet', 10248, 10250)]
  if (distribution === 'k0s') return [...common, ...tcp('k0s', 7443, 9443, 10257, 10259)]

  const uses = [...common, ...tcp('k3s', 6444, 10257, 10259)]
  if (!clusterK3sSettings(k3s, 'server').isOn('disable-kube-proxy'))
    uses.push(...tcp('kube-proxy', 10249, 10256))
  if (k3s?.flannel === 'vxlan') uses.push({ port: '8472/udp', user: 'flannel' })
  return uses
}

const isEnabled = ({ distribution, k3s }: Cluster, addOn: string): boolean =>
  distribution === 'k3s' && !clusterK3sSettings(k3s, 'server').items('disable').includes(addOn)

/** Whether k3s serves each LoadBalancer Service on that port of every machine. */
export const hasServiceLb = (cluster: Cluster): boolean => isEnabled(cluster, 'servicelb')

/** Returns the ports of k3s' own Traefik. A file on the servers can disable it, so this is only a prediction. */
export const ingressPorts = (cluster: Cluster): PortUse[] =>
  hasServiceLb(cluster) && isEnabled(cluster, 'traefik') ? tcp('the ingress of k3s', 80, 443) : []

/** Returns each entry of `wanted` together with the first entry of `taken` that has the same port. */
export const findPortConflicts = (
  wanted: readonly PortUse[],
  taken: readonly PortUse[],
): { readonly wanted: PortUse; readonly taken: PortUse }[] =>
  wanted.flatMap((use) => {
    const other = taken.find(({ port, user }) => port === use.port && user !== use.user)
    return other === undefined ? [] : [{ wanted: use, taken: other }]
  })
