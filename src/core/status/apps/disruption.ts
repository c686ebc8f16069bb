/**
 * Decides which apps a rollout waits for, and which pods a drain must not evict yet, so that an app keeps its last
 * ready replica (rule 28 of docs/protocol.md).
 */
import { compareText } from '../../base/ids.ts'
import type { EvictionHold } from '../../rollouts/drain-pass.ts'
import type { DegradedApps } from '../../rollouts/state.ts'
import { cordonedNodeBlocking } from './crowding.ts'
import { type AppPod, fullName, type Workload, type WorkloadIndex } from './workloads.ts'

export function degradedWorkloads(index: WorkloadIndex): Omit<DegradedApps, 'rebuilding'> {
  const workingNodes = new Set(index.workingNodes.map(({ name }) => name))

  const isStarting = (pod: AppPod): boolean =>
    workingNodes.has(pod.machine ?? '') && !pod.isReady && !pod.isTerminated && pod.failure === null

  const degraded = index.snapshot.workloads.filter(
    (app) => app.isProcessed && index.readyPodCount(app) < app.wanted,
  )
  const starting = degraded.filter(
    (app) => index.readyPodCount(app) > 0 && index.podsOf(app).some(isStarting),
  )
  return { short: degraded.map(fullName), starting: starting.map(fullName) }
}

/**
 * Lists the pods on a cordoned machine that its drain must not evict yet.
 * @param inMaintenance the machines in a rollout step. Their drain leaves no mark on a Node that an owner has cordoned.
 */
export function evictionHoldsOn(
  machine: string,
  index: WorkloadIndex,
  inMaintenance: readonly string[],
): EvictionHold[] {
  const drainingMachines = new Set([machine])
  for (const { name, cordon } of index.nodes.values()) {
    if (cordon === 'drain' || (cordon === 'owner' && inMaintenance.includes(name))) drainingMachines.add(name)
  }

  function findEvictionHoldCause(pod: AppPod, app: Workload): EvictionHold['cause'] | null {
    const pods = index.podsOf(app).filter(({ isTerminated }) => !isTerminated)
    const readyPods = pods.filter((replica) => index.isServing(replica))
    if (app.wanted < 2 || readyPods.some((replica) => !drainingMachines.has(replica.machine ?? ''))) {
      return null
    }

    // All ready replicas are about to be evicted. Every drain chooses the same replica to stay.
    const [oldestPod] = readyPods.sort((a, b) => a.createdAt - b.createdAt || compareText(a.uid, b.uid))
    if (oldestPod !== pod) return oldestPod?.machine === machine ? null : 'other-drain'

    const isUnschedulable = (replica: AppPod): boolean => replica.machine === null && replica.failure !== null
    const areOthersUnschedulable =
      pods.length >= app.wanted && pods.every((replica) => replica === pod || isUnschedulable(replica))
    return areOthersUnschedulable && drainingMachines.size === 1 ? 'no-place' : 'last-replica'
  }

  const holds: EvictionHold[] = []
  for (const app of index.snapshot.workloads) {
    for (const pod of index.podsOf(app)) {
      if (app.kind === 'DaemonSet' || pod.machine !== machine || !index.isServing(pod)) continue
      const hold = { uid: pod.uid, app: fullName(app) }
      const cause = findEvictionHoldCause(pod, app)
      if (cause !== null) holds.push({ ...hold, cause })
      if (cordonedNodeBlocking(pod, app, index) !== null) holds.push({ ...hold, cause: 'cordon' })
    }
  }
  return holds
}
