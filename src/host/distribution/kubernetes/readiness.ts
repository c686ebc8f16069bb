/** Decides whether k3s or k0s is healthy and ready, and explains why if it is not. */
import type { HostProblem } from '../../../core/base/problem.ts'
import type { KubernetesOrder } from '../../../core/plan/orders.ts'
import type { UnreadyPart } from '../../../core/plan/vocabulary.ts'
import { noQuorum, spaceAlarm } from '../datastore-problems.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import { API_PORT } from './paths.ts'
import { noLongerReady, notReady, serverUnreachable } from './problems/kubernetes-problems.ts'

interface Observations {
  readonly observed: ClusterObservation
  readonly isRunning: boolean
  readonly unreachable: readonly string[]
  readonly told: readonly HostProblem[]
  readonly hasNode: boolean
}

/**
 * Whether this server is a voting etcd member and has a quorum. The server that bootstraps the cluster also needs a
 * ready API server, because the other machines join through it.
 */
export function isHealthy(order: KubernetesOrder, observed: ClusterObservation): boolean {
  const { memberState, hasQuorum, clusterId, apiReady } = observed
  const isExpected = order.clusterId === null || order.clusterId === clusterId
  const isOpen = order.action !== 'initialise' || (apiReady && clusterId !== null)
  return order.role === 'server' && memberState === 'voter' && hasQuorum && isExpected && isOpen
}

/** Whether the node is fully ready. Voter status comes from etcd, as k3s' EtcdIsVoter condition lags by up to 15 s. */
export function isReady(order: KubernetesOrder, observed: ClusterObservation, hasNode: boolean): boolean {
  const { self, apiReady } = observed
  // The Node of a demoted server can outlast the demotion by about a minute. Pods that start on it would be lost.
  if (order.role === 'agent') return self?.ready === true && !self.isTerminating
  const isNode = !hasNode || (self?.ready ?? false)
  return isHealthy(order, observed) && apiReady && isNode
}

/** Returns the part that keeps a node from being ready. Call it only if {@link isReady} is false. */
export function unreadyPart(order: KubernetesOrder, observed: ClusterObservation): UnreadyPart {
  const { apiReady, nodes, self } = observed
  if (!apiReady) return 'api'
  if (order.role === 'server' && !isHealthy(order, observed)) {
    return observed.clusterId === null ? 'api' : 'datastore'
  }
  // An API server can pass its readiness check, and then fail to list the Nodes in time.
  return self === null && nodes.length === 0 ? 'api' : 'node'
}

export function readinessProblems(order: KubernetesOrder, observations: Observations): HostProblem[] {
  if (order.action === 'stop') return []
  // Check the quota alarm separately: a full datastore still serves reads, so the API server reports itself as ready.
  const full = observations.observed.isFull ? [spaceAlarm(order.kind)] : []
  return [...full, ...whyNotReady(order, { ...observations, told: [...observations.told, ...full] })]
}

function whyNotReady(
  order: KubernetesOrder,
  { observed, isRunning, unreachable, told, hasNode }: Observations,
): HostProblem[] {
  const isMember = order.role === 'server' && order.action === 'run' && !order.settings.external
  // If most other servers are unreachable, report a lost quorum, because k3s then crash-loops with unhelpful errors.
  const isCut = isMember && unreachable.length > order.members.length / 2
  if (isMember && !observed.hasQuorum && (isCut || observed.memberState === 'voter')) {
    const down = observed.members.filter((member) => !member.isHealthy && member.node !== order.self.name)
    return [noQuorum(down.length > 0 ? down.map(({ node }) => node) : unreachable)]
  }
  const isExplained = told.some(({ severity }) => severity !== 'info')
  if (!isRunning || isExplained || isReady(order, observed, hasNode)) return []
  const { kind, role, members } = order
  if (role === 'agent' && members.length > 0 && unreachable.length === members.length) {
    const addresses = members.map(({ address }) => address)
    const port = `agents must reach TCP port ${API_PORT} there`
    return [{ ...serverUnreachable(kind, addresses, port), severity: 'warning' }]
  }
  if (observed.unready !== undefined) return [noLongerReady(kind, order.self.name, observed.unready)]
  return [notReady(kind, order.self.name, notReadyReason(order, observed))]
}

function notReadyReason(order: KubernetesOrder, observed: ClusterObservation): string {
  const { self } = observed
  if (order.role === 'agent') {
    return self === null ? 'the cluster has no Node for this machine yet' : 'its Node is not ready'
  }
  if (observed.memberState === 'unknown') {
    return order.action === 'join'
      ? 'it has not joined the datastore yet: servers join one at a time'
      : 'its datastore does not answer'
  }
  if (observed.memberState === 'learner') return 'its datastore member is still a learner'
  if (!observed.apiReady) return 'its API server is not ready'
  if (self === null) return 'the API server has no Node for this machine yet'
  return 'its Node is not ready'
}
