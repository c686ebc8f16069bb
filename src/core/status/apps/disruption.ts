/** Decides which apps a rollout waits for, and which pods a drain must not evict yet (rule 28 of docs/protocol.md). */
import { compareText } from '../../base/ids.ts'
import type { Hold } from '../../rollouts/drain-pass.ts'
import type { Lacking } from '../../rollouts/state.ts'
import { cordonedHomeOf } from './crowding.ts'
import { type AppPod, fullName, type Workload, type WorkloadIndex } from './workloads.ts'

export function shortWorkloads(index: WorkloadIndex): Omit<Lacking, 'rebuilding'> {
  const working = new Set(index.working.map(({ name }) => name))

  const isStarting = (pod: AppPod): boolean =>
    working.has(pod.machine ?? '') && !pod.isReady && !pod.isOver && pod.failure === null

  const short = index.read.workloads.filter((app) => app.isProcessed && index.readyOf(app) < app.wanted)
  const starting = short.filter((app) => index.readyOf(app) > 0 && index.podsOf(app).some(isStarting))
  return { short: short.map(fullName), starting: starting.map(fullName) }
}

/**
 * Lists the pods on a cordoned machine that its drain must not evict yet.
 * @param inMaintenance the machines in a rollout step. Their drain leaves no mark on a Node that an owner has cordoned.
 */
export function holdsOn(machine: string, index: WorkloadIndex, inMaintenance: readonly string[]): Hold[] {
  const draining = new Set([machine])
  for (const { name, cordon } of index.nodes.values()) {
    if (cordon === 'drain' || (cordon === 'owner' && inMaintenance.includes(name))) draining.add(name)
  }

  function causeOf(pod: AppPod, app: Workload): Hold['cause'] | null {
    const pods = index.podsOf(app).filter(({ isOver }) => !isOver)
    const ready = pods.filter((each) => index.isServing(each))
    if (app.wanted < 2 || ready.some((each) => !draining.has(each.machine ?? ''))) return null
    // All ready replicas are about to be evicted. Every drain chooses the same replica to stay.
    const [oldest] = ready.sort((a, b) => a.createdAt - b.createdAt || compareText(a.uid, b.uid))
    if (oldest !== pod) return oldest?.machine === machine ? null : 'other-drain'
    const isUnschedulable = (each: AppPod): boolean => each.machine === null && each.failure !== null
    const hasNoPlace =
      pods.length >= app.wanted && pods.every((each) => each === pod || isUnschedulable(each))
    return hasNoPlace && draining.size === 1 ? 'no-place' : 'last-replica'
  }

  const holds: Hold[] = []
  for (const app of index.read.workloads) {
    for (const pod of index.podsOf(app)) {
      if (app.kind === 'DaemonSet' || pod.machine !== machine || !index.isServing(pod)) continue
      const held = { uid: pod.uid, app: fullName(app) }
      const cause = causeOf(pod, app)
      if (cause !== null) holds.push({ ...held, cause })
      if (cordonedHomeOf(pod, app, index) !== null) holds.push({ ...held, cause: 'cordon' })
    }
  }
  return holds
}
