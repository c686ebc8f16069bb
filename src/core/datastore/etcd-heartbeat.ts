/** Adapts etcd's heartbeat interval to the latency between servers. Once etcd runs, brief spikes are ignored. */

import { log, type Step } from '../base/step.ts'
import { ETCD_HEARTBEAT_FASTER_AFTER_MS, ETCD_HEARTBEAT_SLOWER_AFTER_MS } from '../base/timing.ts'
import { isAlive, reportedStatusOf } from '../consensus/heartbeats.ts'
import { latenciesFrom, longestLatency } from '../consensus/latencies.ts'
import { propose } from '../consensus/replication.ts'
import { chooseHeartbeatInterval, effectiveHeartbeatInterval } from '../kubernetes/etcd-heartbeat.ts'
import { releasesWithMissingFeature } from '../kubernetes/releases.ts'
import { settingsOf } from '../old-formats/plan.ts'
import { applyChangeOrRefuse } from '../plan/changes.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

/** Proposes a new heartbeat interval if one is due. Returns what the cluster then waits for, or null. */
export function adaptEtcdHeartbeat(step: Step, plan: Plan): string | null {
  const { state, now } = step
  const currentMs = effectiveHeartbeatInterval(settingsOf(plan))
  const heartbeatMs = currentMs === null ? null : desiredHeartbeatMs(step, plan, currentMs)
  if (currentMs === null || heartbeatMs === null || heartbeatMs === currentMs) {
    state.heartbeatChange = null
    return null
  }

  if (state.heartbeatChange?.heartbeatMs !== heartbeatMs) {
    state.heartbeatChange = { heartbeatMs, problemSince: now }
  }
  if (now - state.heartbeatChange.problemSince < changeDelayMs(plan, heartbeatMs > currentMs)) return null

  const heartbeatChange = { kind: 'pace', heartbeatMs } as const
  if (!canChangeHeartbeat(step, plan, heartbeatChange)) return null

  log(step, 'info', 'datastore.pace', { heartbeatMs })
  propose(step, heartbeatChange)
  return 'etcd to follow the latency between the servers'
}

function changeDelayMs({ datastore }: Plan, isSlower: boolean): number {
  if (datastore.clusterId === null) return 0
  return isSlower ? ETCD_HEARTBEAT_SLOWER_AFTER_MS : ETCD_HEARTBEAT_FASTER_AFTER_MS
}

/**
 * Returns the etcd heartbeat interval that suits the latencies between servers, or null to change nothing. The interval
 * is shortened only if every server has reported, because a missing server may be the most distant one.
 */
function desiredHeartbeatMs(step: Step, plan: Plan, currentMs: number): number | null {
  const { state, now } = step
  const latencies = plan.voters.flatMap((id) => latenciesFrom(state, id, plan.voters))
  const heartbeatMs = chooseHeartbeatInterval(
    plan.settings.distribution,
    longestLatency(latencies)?.ms ?? 0,
    currentMs,
  )

  const hasReported = (id: Plan['voters'][number]): boolean =>
    id === state.id || (isAlive(state, id, now) && reportedStatusOf(state, id) !== undefined)

  return heartbeatMs > currentMs || plan.voters.every(hasReported) ? heartbeatMs : null
}

function canChangeHeartbeat(
  { state, crypto }: Step,
  plan: Plan,
  heartbeatChange: { kind: 'pace'; heartbeatMs: number },
): boolean {
  const loggedChange = {
    what: heartbeatChange,
    by: state.id,
    term: state.replication.leaderTerm,
    index: 0,
    at: 0,
  }
  return (
    plan.voters.every((id) => acceptsEtcdArguments(state, id)) &&
    applyChangeOrRefuse(crypto, plan, loggedChange) !== null
  )
}

/** Whether the server's k3s release has `--etcd-arg`, which muster needs to change etcd's heartbeat interval. */
const acceptsEtcdArguments = (state: NodeState, id: Plan['voters'][number]): boolean =>
  releasesWithMissingFeature('etcd-arguments', reportedStatusOf(state, id)?.distribution?.version ?? null) ===
  null
