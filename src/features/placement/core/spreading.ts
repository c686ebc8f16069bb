/**
 * Decides which pod to evict when all replicas of an app are on one machine. That can happen after two failures,
 * because Kubernetes never moves a running pod. The leader evicts one pod at a time, and the scheduler places the new
 * pod.
 *
 *     crowded for a minute ─▶ evict ─▶ the new pod is ready ─▶ elsewhere: done
 *                                                           └▶ on the same machine: give up
 */
import { findCrowding } from '../../../core/status/apps/crowding.ts'
import { type AppPod, type WorkloadIndex, workloadKey } from '../../../core/status/apps/workloads.ts'
import { machinesInMaintenance } from '../../../core/status/cluster-events.ts'
import { isSystemApp } from '../../../core/status/health.ts'
import type { StatusDocument } from '../../../core/status/status.ts'

/**
 * How long another machine must be available before a pod is evicted, so that pods are not moved to a flapping machine.
 */
const EVICT_AFTER_MS = 60_000
/** How long to wait for an evicted pod's replacement to start before evicting pods of other apps. */
const MOVE_TIMEOUT_MS = 2 * 60_000

export interface SpreadState {
  /**
   * For each app, the time since which all its pods have been on one machine although another machine was available.
   */
  readonly crowdedSince: ReadonlyMap<string, number>
  /** The evictions whose outcome is not known yet, keyed by app. */
  readonly pendingEvictions: ReadonlyMap<string, { readonly pod: AppPod; readonly at: number }>
}

export const NOT_SPREADING: SpreadState = { crowdedSince: new Map(), pendingEvictions: new Map() }

export interface SpreadAction {
  /**
   * `evict` evicts the pod so that it is rescheduled on another machine. `give-up` annotates the pod to prevent further
   * evictions, after the scheduler has put an evicted pod's replacement on the same machine.
   */
  readonly kind: 'evict' | 'give-up'
  readonly pod: AppPod
}

/**
 * Whether pods may be evicted for rebalancing. They may not during a rollout step or a restore, which already moves
 * pods. A rollout that only waits is no obstacle, because it can wait for days.
 */
export const mayRebalance = (status: StatusDocument): boolean =>
  machinesInMaintenance(status).length === 0 &&
  status.restore === undefined &&
  ![status.rollout, status.beside].some((rollout) => rollout?.nodes.some(({ state }) => state === 'changing'))

export function spreadApps(
  previous: SpreadState,
  index: WorkloadIndex,
  now: number,
): { readonly state: SpreadState; readonly actions: readonly SpreadAction[] } {
  const crowdedSince = new Map<string, number>()
  const pendingEvictions = new Map<string, { readonly pod: AppPod; readonly at: number }>()
  const actions: SpreadAction[] = []
  const dueEvictions: { readonly key: string; readonly pod: AppPod; readonly since: number }[] = []

  for (const app of index.snapshot.workloads) {
    const key = workloadKey(app)
    const crowding = findCrowding(app, index)
    const servingPods = index.podsOf(app).filter((pod) => index.isServing(pod))
    const [pod] = servingPods.sort((a, b) => b.createdAt - a.createdAt)
    if (crowding === null || pod === undefined) continue

    const eviction = previous.pendingEvictions.get(key)
    // Check whether an earlier eviction took effect. A PodDisruptionBudget may have kept the pod running.
    const hasLeft = eviction !== undefined && servingPods.every(({ uid }) => uid !== eviction.pod.uid)
    // `short` means that not all replicas are ready, so the replacement is still starting. Only an app that is on one
    // machine by `chance`, or whose last eviction was `refused`, can be spread.
    if (hasLeft && crowding.cause === 'short') pendingEvictions.set(key, eviction)
    if (crowding.cause !== 'chance' && crowding.cause !== 'refused') continue

    if (hasLeft) actions.push({ kind: 'give-up', pod })
    const since = previous.crowdedSince.get(key) ?? now
    crowdedSince.set(key, since)
    if (now - since >= EVICT_AFTER_MS) dueEvictions.push({ key, pod, since })
  }

  // Rebalance the app that has waited longest. On a tie, prefer system pods such as DNS, on which all apps depend.
  const [nextEviction] = dueEvictions.sort(
    (a, b) => a.since - b.since || Number(isSystemApp(b.pod)) - Number(isSystemApp(a.pod)),
  )
  if (
    nextEviction !== undefined &&
    [...pendingEvictions.values()].every(({ at }) => now - at >= MOVE_TIMEOUT_MS)
  ) {
    crowdedSince.delete(nextEviction.key)
    pendingEvictions.set(nextEviction.key, { pod: nextEviction.pod, at: now })
    actions.push({ kind: 'evict', pod: nextEviction.pod })
  }

  return { state: { crowdedSince, pendingEvictions }, actions }
}

/** Whether a pod eviction for rebalancing is in progress or due. The caller polls more often while this is true. */
export const isSpreading = ({ crowdedSince, pendingEvictions }: SpreadState, now: number): boolean =>
  [...pendingEvictions.values()].some(({ at }) => now - at < MOVE_TIMEOUT_MS) ||
  [...crowdedSince.values()].some((since) => now - since >= EVICT_AFTER_MS)
