/** Defines the syntax of Kubernetes labels and taints, and which labels a kubelet may set. */

const LABEL_NAME_PATTERN =
  /^([a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?\/)?[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$/
const LABEL_VALUE_PATTERN = /^([A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?)?$/
const TAINT_PATTERN = /^([^=:]+)(?:=([^=:]*))?:(NoSchedule|PreferNoSchedule|NoExecute)$/

export const TAINT_SYNTAX = 'key:Effect or key=value:Effect with NoSchedule, PreferNoSchedule or NoExecute'

export const isLabelName = (name: string): boolean => LABEL_NAME_PATTERN.test(name)

export const isLabelValue = (value: string): boolean => LABEL_VALUE_PATTERN.test(value)

export function isTaint(text: string): boolean {
  const [, name = '', value = ''] = TAINT_PATTERN.exec(text) ?? []
  return isLabelName(name) && isLabelValue(value)
}

/** Whether a kubelet may set the label itself. A kubelet refuses to start with most kubernetes.io labels (KEP 279). */
export function mayKubeletSetLabel(label: string): boolean {
  const prefix = /^([^/]+)\//.exec(label)?.[1]
  if (prefix === undefined || !/(^|\.)(kubernetes|k8s)\.io$/.test(prefix)) return true
  return /(^|\.)(kubelet|node)\.kubernetes\.io$/.test(prefix) || KUBELET_LABELS.has(label)
}

const KUBELET_LABELS: ReadonlySet<string> = new Set([
  'kubernetes.io/hostname',
  'kubernetes.io/arch',
  'kubernetes.io/os',
  'beta.kubernetes.io/arch',
  'beta.kubernetes.io/os',
  'beta.kubernetes.io/instance-type',
  'failure-domain.beta.kubernetes.io/region',
  'failure-domain.beta.kubernetes.io/zone',
  'topology.kubernetes.io/region',
  'topology.kubernetes.io/zone',
])
