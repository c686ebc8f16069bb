/** Computes a node's labels and taints from the plan. The kubelet registers with them; sync-labels.ts updates them. */
import { type K3sRule, matchesRule } from '../../../../core/kubernetes/settings.ts'
import type { NodeRole } from '../binary/binary-info.ts'

export interface LabelsAndTaints {
  readonly labels: Readonly<Record<string, string>>
  /** The taints as sorted `key=value:Effect` or `key:Effect` strings. */
  readonly taints: readonly string[]
}

/** Merges the labels and taints of all rules that match the node. Later rules override earlier rules. */
export function computeLabelsAndTaints(
  rules: readonly K3sRule[],
  name: string,
  role: NodeRole,
): LabelsAndTaints {
  const matchingRules = rules.filter((rule) => matchesRule(rule, name, role))
  const taints = matchingRules.flatMap((rule) => rule.taints)
  return {
    labels: Object.assign({}, ...matchingRules.map((rule) => rule.labels)),
    taints: [...new Map(taints.map((text) => [taintWithoutValue(text), text])).values()].sort(),
  }
}

/** Reduces a taint to `key:Effect`, which Kubernetes requires to be unique on a Node. */
export const taintWithoutValue = (taint: string): string => taint.replace(/=[^:]*/, '')
