/** Rejects new arguments that act only when a Node registers, because their rollout would end without any effect. */
import type { Explanation } from '../base/problem.ts'
import { isKubernetes, type KubernetesKind } from '../base/settings.ts'
import type { K3sRole } from '../kubernetes/k3s-flags.ts'
import { clusterK3sSettings } from '../kubernetes/k3s-settings.ts'
import { kubeletItems, LABELS_FLAG, TAINTS_FLAG } from '../kubernetes/kubelet-flags.ts'
import type { KubernetesSettings } from '../kubernetes/settings.ts'
import { isServer, type Plan } from '../plan/plan.ts'
import { revisionsInUse } from '../plan/revisions.ts'

const POD_RANGE_SIZE_FLAGS = ['node-cidr-mask-size', 'node-cidr-mask-size-ipv4']
const DEFAULT_POD_RANGE_SIZE = '24'

/** An argument that some machine still uses is accepted, so that an unfinished rollout can be rolled back. */
export function registrationError(plan: Plan, desired: KubernetesSettings): Explanation | null {
  const { distribution: kind } = plan.settings
  if (!isKubernetes(kind)) return null
  const settingsInUse = revisionsInUse(plan).map(({ settings }) => settings)

  const roles = new Set(plan.members.map(({ id }): K3sRole => (isServer(plan, id) ? 'server' : 'agent')))
  for (const role of roles) {
    const existing = settingsInUse.flatMap((settings) => registrationOnly(kind, role, settings))
    const added = registrationOnly(kind, role, desired).find((text) => !existing.includes(text))
    if (added === undefined) continue
    return {
      message: `an argument sets ${added} only when a Node first registers, so the existing ${role}s would not get it`,
      hint: `put it into distribution.rules, with \`role: ${role}\`, which also changes existing Nodes`,
    }
  }

  const size = podRangeSize(desired)
  if (settingsInUse.some((settings) => podRangeSize(settings) === size)) return null
  return {
    message: `a Node keeps the pod range that it got when it first registered, so node-cidr-mask-size cannot become ${size}`,
    hint: 'keep the current value, or create a new cluster with the new value and migrate your apps',
  }
}

/** k3s sets the labels of `--node-label` at every start. The kubelet sets all other labels and taints only once. */
const registrationOnly = (kind: KubernetesKind, role: K3sRole, settings: KubernetesSettings): string[] =>
  kubeletItems(kind, settings[role].args).flatMap(({ flag, item, via }) => {
    if (flag === TAINTS_FLAG) return [`the taint ${item}`]
    return flag === LABELS_FLAG && via !== 'node-label' ? [`the label ${item}`] : []
  })

function podRangeSize(settings: KubernetesSettings): string {
  const server = clusterK3sSettings(settings, 'server')
  const sizes = POD_RANGE_SIZE_FLAGS.map((name) => server.componentValue('kube-controller-manager-arg', name))
  return sizes.find((size) => size !== null) ?? DEFAULT_POD_RANGE_SIZE
}
