/** Lists the servers' settings that a k3s agent fetches when it starts, and keeps until it restarts. */
import { clusterK3sSettings } from './k3s-settings.ts'
import type { KubernetesSettings } from './settings.ts'

/** See pkg/agent/config in k3s. The address ranges are omitted, because they never change. */
const FETCHED_FLAGS = [
  'cluster-dns',
  'cluster-domain',
  'disable-cloud-controller',
  'disable-kube-proxy',
  'disable-network-policy',
  'egress-selector-mode',
  'flannel-backend',
  'flannel-external-ip',
  'flannel-ipv6-masq',
  'service-node-port-range',
  'supervisor-metrics',
  'system-default-registry',
]
const FETCHED_API_SERVER_FLAGS = ['tls-cipher-suites', 'tls-min-version']

/** Returns a text that changes whenever a change of the servers' settings requires the agents to restart. */
export function settingsFetchedByAgents(settings: KubernetesSettings): string {
  const server = clusterK3sSettings(settings, 'server')
  return JSON.stringify([
    settings.flannel,
    settings.server.replaceArgs,
    FETCHED_FLAGS.map((flag) => server.items(flag)),
    FETCHED_API_SERVER_FLAGS.map((name) => server.componentValue('kube-apiserver-arg', name)),
  ])
}
