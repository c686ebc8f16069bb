/**
 * Predicts whether Kubernetes' scheduler would put some pods on a Node. It repeats the scheduler's filters. It does not
 * count on preemption, and it settles each doubt against the Node.
 */
import { meetsAffinity, type NodeSelectorTerm } from '../../../core/kubernetes/node-affinity.ts'
import {
  acceptsPod,
  isTemporaryTaint,
  type Taint,
  type Toleration,
} from '../../../core/kubernetes/tolerations.ts'
import type { Labels } from '../../../core/status/apps/workloads.ts'

/** Amounts by resource name, in cores, bytes or pieces. */
export type Resources = Readonly<Record<string, number>>

/** A required pod affinity or anti-affinity. */
export interface PodAffinityTerm {
  /** The requirements for a pod's labels. Null selects no pod. */
  readonly selector: NodeSelectorTerm['matchExpressions'] | null
  /** The namespaces of the selected pods. `unknown` means that labels of namespaces select them. */
  readonly namespaces: readonly string[] | 'all' | 'unknown'
  readonly topologyKey: string
}

export interface SchedulingPod {
  readonly namespace: string
  readonly labels: Labels
  readonly machine: string | null
  readonly nodeSelector: Labels
  readonly nodeAffinity: readonly NodeSelectorTerm[]
  readonly tolerations: readonly Toleration[]
  readonly affinity: readonly PodAffinityTerm[]
  readonly antiAffinity: readonly PodAffinityTerm[]
  readonly requests: Resources
  /** The ports that the pod occupies on its machine, such as `80/TCP`. */
  readonly hostPorts: readonly string[]
}

export interface SchedulingNode {
  readonly name: string
  readonly labels: Labels
  readonly isReady: boolean
  readonly isCordoned: boolean
  readonly taints: readonly Taint[]
  readonly allocatable: Resources
}

/** The Nodes by name, and the scheduled pods that stay where they are. */
export interface Surroundings {
  readonly nodes: ReadonlyMap<string, SchedulingNode>
  readonly pods: readonly SchedulingPod[]
}

/** Says why the pods cannot all run on the Node, as in "shop-2 is cordoned". Returns null if they can. */
export function schedulingObstacle(
  pods: readonly SchedulingPod[],
  node: SchedulingNode,
  surroundings: Surroundings,
): string | null {
  if (!node.isReady) return 'is not ready'
  if (node.isCordoned) return 'is cordoned'

  const tolerationLists = pods.length === 0 ? [[]] : pods.map(({ tolerations }) => tolerations)
  const taint = node.taints.find(
    (candidate) =>
      isTemporaryTaint(candidate) ||
      tolerationLists.some((list) => !acceptsPod({ taints: [candidate] }, list)),
  )
  if (taint !== undefined) return `has the taint ${taint.key}`

  const selectsNode = ({ nodeSelector, nodeAffinity }: SchedulingPod): boolean =>
    Object.entries(nodeSelector).every(([key, value]) => node.labels[key] === value) &&
    meetsAffinity(node, nodeAffinity)
  if (!pods.every(selectsNode)) return 'does not match the nodeSelector or node affinity'

  const neighbours = surroundings.pods.filter(({ machine }) => machine === node.name)
  const usedPorts = new Set(neighbours.flatMap(({ hostPorts }) => hostPorts))
  const port = pods.flatMap(({ hostPorts }) => hostPorts).find((hostPort) => usedPorts.has(hostPort))
  if (port !== undefined) return `already uses the host port ${port}`

  return resourceObstacle(pods, neighbours, node) ?? podAffinityObstacle(pods, node, surroundings)
}

export function sumResources(amounts: readonly Resources[]): Resources {
  const sum: Record<string, number> = {}
  for (const [name, amount] of amounts.flatMap(Object.entries)) sum[name] = (sum[name] ?? 0) + amount
  return sum
}

/** Absorbs the rounding of sums such as 0.1 + 0.2 cores. The smallest request is 0.001. */
const ROUNDING_TOLERANCE = 1e-6

function resourceObstacle(
  pods: readonly SchedulingPod[],
  neighbours: readonly SchedulingPod[],
  { allocatable }: SchedulingNode,
): string | null {
  if (pods.length + neighbours.length > (allocatable.pods ?? Number.POSITIVE_INFINITY))
    return 'has too many pods'

  const used = sumResources(neighbours.map(({ requests }) => requests))
  const [scarceResource] =
    Object.entries(sumResources(pods.map(({ requests }) => requests))).find(
      ([name, amount]) =>
        amount > 0 && amount + (used[name] ?? 0) > (allocatable[name] ?? 0) + ROUNDING_TOLERANCE,
    ) ?? []
  return scarceResource === undefined ? null : `has too little ${scarceResource} for the requests`
}

function podAffinityObstacle(
  pods: readonly SchedulingPod[],
  node: SchedulingNode,
  { nodes, pods: otherPods }: Surroundings,
): string | null {
  const isNear = ({ topologyKey }: PodAffinityTerm, { machine }: SchedulingPod): boolean =>
    topologyKey in node.labels && nodes.get(machine ?? '')?.labels[topologyKey] === node.labels[topologyKey]
  const repels = (owner: SchedulingPod, target: SchedulingPod, scheduledPod: SchedulingPod): boolean =>
    owner.antiAffinity.some((term) => isNear(term, scheduledPod) && selects(term, target, true))

  if (pods.some((pod) => otherPods.some((other) => repels(pod, other, other) || repels(other, pod, other)))) {
    return 'is ruled out by a pod anti-affinity'
  }

  // The pods move together, so they meet each other's affinity, unless a matching pod elsewhere attracts them.
  const isMet = (term: PodAffinityTerm): boolean =>
    otherPods.some((other) => selects(term, other, true))
      ? otherPods.some((other) => isNear(term, other) && selects(term, other, false))
      : term.topologyKey in node.labels && pods.some((pod) => selects(term, pod, false))
  return pods.every(({ affinity }) => affinity.every(isMet)) ? null : 'does not meet the pod affinity'
}

function selects({ selector, namespaces }: PodAffinityTerm, pod: SchedulingPod, ifUnknown: boolean): boolean {
  if (selector === null) return false

  const hasNamespace =
    namespaces === 'unknown' ? ifUnknown : namespaces === 'all' || namespaces.includes(pod.namespace)
  return (
    hasNamespace &&
    meetsAffinity({ name: '', labels: pod.labels }, [{ matchExpressions: selector, matchFields: [] }])
  )
}
