/** Decides whether k3s or k0s is healthy and ready, and explains why if it is not. */
import { type HostProblem, severityOf } from '../../../core/base/problem.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import type { UnreadyPart } from '../../../core/plan/vocabulary.ts'
import { noQuorum, spaceAlarm } from '../datastore-problems.ts'
import type { ClusterObservation } from '../reconciler/observation.ts'
import { API_PORT } from './paths.ts'
import { noLongerReady, notReady, serverUnreachable } from './problems/kubernetes-problems.ts'

interface Observations {
  readonly observed: ClusterObservation
  readonly isRunning: boolean
  readonly unreachableServers: readonly string[]
  readonly reportedProblems: readonly HostProblem[]
  /** Whether this machine runs a kubelet, and therefore has a Node. */
  readonly hasNode: boolean
}

/**
 * Whether this server is a voting etcd member and has a quorum. The server that bootstraps the cluster also needs a
 * ready API server, because the other machines join through it.
 */
export function isHealthy(spec: KubernetesSpec, observed: ClusterObservation): boolean {
  const { memberState, hasQuorum, clusterId, apiReady } = observed
  const isExpectedCluster = spec.clusterId === null || spec.clusterId === clusterId
  const isJoinable = spec.action !== 'initialise' || (apiReady && clusterId !== null)

  return spec.role === 'server' && memberState === 'voter' && hasQuorum && isExpectedCluster && isJoinable
}

/** Whether the node is fully ready. Voter status comes from etcd, as k3s' EtcdIsVoter condition lags by up to 15 s. */
export function isReady(spec: KubernetesSpec, observed: ClusterObservation, hasNode: boolean): boolean {
  const { self, apiReady } = observed
  // The Node of a demoted server can outlast the demotion by about a minute. Pods that start on it would be lost.
  if (spec.role === 'agent') return self?.ready === true && !self.isTerminating
  const isNodeReady = !hasNode || (self?.ready ?? false)
  return isHealthy(spec, observed) && apiReady && isNodeReady
}

/** Returns the part that keeps a node from being ready. Call it only if {@link isReady} is false. */
export function unreadyPart(spec: KubernetesSpec, observed: ClusterObservation): UnreadyPart {
  const { apiReady, nodes, self } = observed
  if (!apiReady) return 'api'
  if (spec.role === 'server' && !isHealthy(spec, observed)) {
    return observed.clusterId === null ? 'api' : 'datastore'
  }
  // An API server can pass its readiness check, and then fail to list the Nodes in time.
  return self === null && nodes.length === 0 ? 'api' : 'node'
}

export function readinessProblems(spec: KubernetesSpec, observations: Observations): HostProblem[] {
  if (spec.action === 'stop') return []
  // Check the quota alarm separately: a full datastore still serves reads, so the API server reports itself as ready.
  const quotaProblems = observations.observed.isFull ? [spaceAlarm(spec.kind)] : []
  return [
    ...quotaProblems,
    ...notReadyProblems(spec, {
      ...observations,
      reportedProblems: [...observations.reportedProblems, ...quotaProblems],
    }),
  ]
}

function notReadyProblems(
  spec: KubernetesSpec,
  { observed, isRunning, unreachableServers, reportedProblems, hasNode }: Observations,
): HostProblem[] {
  const isMember = spec.role === 'server' && spec.action === 'run' && !spec.settings.external
  // If most other servers are unreachable, report a lost quorum, because k3s then crash-loops with unhelpful errors.
  const isCutOff = isMember && unreachableServers.length > spec.members.length / 2
  if (isMember && !observed.hasQuorum && (isCutOff || observed.memberState === 'voter')) {
    const unhealthyMembers = observed.members.filter(
      (member) => !member.isHealthy && member.node !== spec.self.name,
    )
    return [
      noQuorum(unhealthyMembers.length > 0 ? unhealthyMembers.map(({ node }) => node) : unreachableServers),
    ]
  }

  const isExplained = reportedProblems.some((problem) => severityOf(problem) !== 'info')
  if (!isRunning || isExplained || isReady(spec, observed, hasNode)) return []

  const { kind, role, members } = spec
  if (role === 'agent' && members.length > 0 && unreachableServers.length === members.length) {
    const addresses = members.map(({ address }) => address)
    const portRequirement = `agents must reach TCP port ${API_PORT} there`
    return [{ ...serverUnreachable(kind, addresses, portRequirement), severity: 'warning' }]
  }

  if (observed.unready !== undefined) return [noLongerReady(kind, spec.self.name, observed.unready)]
  return [notReady(kind, spec.self.name, notReadyReason(spec, observed))]
}

function notReadyReason(spec: KubernetesSpec, observed: ClusterObservation): string {
  const { self } = observed
  if (spec.role === 'agent') {
    return self === null ? 'the cluster has no Node for this machine yet' : 'its Node is not ready'
  }
  if (observed.memberState === 'unknown') {
    return spec.action === 'join'
      ? 'it has not joined the datastore yet: servers join one at a time'
      : 'its datastore does not answer'
  }
  if (observed.memberState === 'learner') return 'its datastore member is still a learner'
  if (!observed.apiReady) return 'its API server is not ready'
  if (self === null) return 'the API server has no Node for this machine yet'
  return 'its Node is not ready'
}
