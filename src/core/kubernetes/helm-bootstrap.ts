/** Decides whether a HelmChart gets `bootstrap: true`, with which k3s runs Helm on a server's own network. */
import { clusterK3sSettings } from './k3s-settings.ts'
import { kubeletItems, TAINTS_FLAG } from './kubelet-flags.ts'
import { type KubernetesSettings, matchesRule } from './settings.ts'

/** The taints that do not keep such a Helm job off a Node. See pkg/controllers/chart in k3s' Helm controller. */
const TOLERATED_TAINTS = [
  /:PreferNoSchedule$/,
  /^CriticalAddonsOnly[=:]/,
  /^node-role\.kubernetes\.io\/control-plane(=.*)?:NoSchedule$/,
  /^node-role\.kubernetes\.io\/etcd(=.*)?:NoExecute$/,
]

/** Without flannel, no ordinary pod starts before the network plugin. But the job would never run if no server accepts it. */
export function needsHelmBootstrap(settings: KubernetesSettings | null): boolean {
  if (settings?.flannel !== 'none' || clusterK3sSettings(settings, 'server').isOn('disable-agent'))
    return false

  const argumentTaints = kubeletItems('k3s', settings.server.args).filter(({ flag }) => flag === TAINTS_FLAG)
  // Only a rule for all servers matches the empty name.
  const serverRules = settings.rules.filter((rule) => matchesRule(rule, '', 'server'))
  const taints = [...argumentTaints.map(({ item }) => item), ...serverRules.flatMap((rule) => rule.taints)]
  return taints.every((taint) => TOLERATED_TAINTS.some((pattern) => pattern.test(taint)))
}
