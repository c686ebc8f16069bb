/** Explains why all ready pods of an app run on one machine, and whether muster can spread them. */
import { meetsAffinity } from '../../kubernetes/node-affinity.ts'
import { acceptsPod, isTemporaryTaint } from '../../kubernetes/tolerations.ts'
import type { AppNode, AppPod, NotSpread, Workload, WorkloadIndex } from './workloads.ts'

export interface Crowding {
  readonly machine: string
  /** {@link CROWDING_HINTS} explains each cause. */
  readonly cause: NotSpread | 'volume' | 'single' | 'short' | 'kept' | 'no-place' | 'chance'
}

/** Returns why all ready pods of the app are on one machine, or null if they are on several machines or on none. */
export function findCrowding(app: Workload, index: WorkloadIndex): Crowding | null {
  const [machine, ...otherMachines] = index.machinesOf([app])
  return machine === undefined || otherMachines.length > 0
    ? null
    : { machine, cause: findCrowdingCause(app, machine, index) }
}

function findCrowdingCause(app: Workload, machine: string, index: WorkloadIndex): Crowding['cause'] {
  const pods = index.podsOf(app).filter(({ isTerminated, isTerminating }) => !isTerminated && !isTerminating)
  if (pods.some((pod) => !index.isServing(pod)) || pods.length !== app.wanted) return 'short'
  if (pods.some((pod) => index.localVolumeOf(pod) !== undefined)) return 'volume'
  if (app.wanted === 1) return 'single'
  if (app.kind !== 'Deployment' || pods.some(({ isMovable }) => !isMovable)) return 'kept'

  const candidates = index.workingNodes.filter(
    (node) => node.name !== machine && nodeAllowsWorkload(node, app),
  )
  if (candidates.length === 0) return 'no-place'

  // Check whether muster already evicted a pod to spread the app, and Kubernetes put it back on the same machine.
  // Ignore that attempt if another suitable machine has become ready since.
  const wasEvictionTried = pods.some(
    ({ notSpread, createdAt }) =>
      notSpread === 'came-back' && candidates.every(({ changedAt }) => changedAt <= createdAt),
  )
  if (wasEvictionTried) return 'came-back'
  return pods.some(({ notSpread }) => notSpread === 'refused') ? 'refused' : 'chance'
}

/** Whether the node's taints and labels allow the workload. Affinities and free resources are not checked. */
export const nodeAllowsWorkload = (node: AppNode, app: Workload): boolean =>
  !node.taints.some(isTemporaryTaint) && acceptsPod(node, app.tolerations) && matchesNodeSelector(node, app)

const matchesNodeSelector = ({ labels }: AppNode, { nodeSelector }: Workload): boolean =>
  Object.entries(nodeSelector).every(([key, value]) => labels[key] === value)

/** Returns a machine to uncordon, if an owner has cordoned all machines on which the pod may run. */
export function cordonedNodeBlocking(pod: AppPod, app: Workload, index: WorkloadIndex): string | null {
  // muster moves a volume that has a standby away from a cordoned machine.
  if (index.standbysOf(pod).some(({ standby }) => standby !== null)) return null

  const volume = index.localVolumeOf(pod)

  const isAllowed = (node: AppNode): boolean =>
    matchesNodeSelector(node, app) &&
    meetsAffinity(node, app.nodeAffinity) &&
    acceptsPod(node, app.tolerations)

  const allowedNodes = index.workingNodes.filter((node) =>
    volume ? node.name === volume.machine : isAllowed(node),
  )
  return allowedNodes.every(({ cordon }) => cordon === 'owner') ? (allowedNodes[0]?.name ?? null) : null
}

export const CROWDING_HINTS: Readonly<Record<Crowding['cause'], string>> = {
  volume:
    'its volume is on that machine’s disk: annotate its claim with muster.dev/failover=true, or use a replicated database',
  single: 'it has one replica: scale the app up to add a second one',
  short: 'its other pods are not ready: `muster status` says why',
  kept: 'muster does not move StatefulSet pods, or pods with a volume or a custom toleration: delete a pod with kubectl to reschedule it',
  'no-place':
    'no other machine can run its pods: check disk or memory pressure, node taints, cordons and the app’s nodeSelector',
  'came-back':
    'muster evicted a pod, and the new one came to the same machine: see its affinity and requests, or add topologySpreadConstraints',
  refused: 'Kubernetes refuses to evict a pod: change the app’s PodDisruptionBudget to allow an eviction',
  chance:
    'muster spreads its pods automatically, except during a rollout step or with `failover_after: never`. To reschedule a pod now, delete the pod with kubectl',
}
