/** Adapts etcd's heartbeat interval to the latency between servers. Once etcd runs, brief spikes are ignored. */

import { log, type Step } from '../base/step.ts'
import { HEARTBEAT_FASTER_AFTER_MS, HEARTBEAT_SLOWER_AFTER_MS } from '../base/timing.ts'
import { factsOf, isAlive } from '../consensus/heartbeats.ts'
import { latenciesFrom, longestLatency } from '../consensus/latencies.ts'
import { propose } from '../consensus/replication.ts'
import { heartbeatFor, heartbeatIn } from '../kubernetes/etcd-heartbeat.ts'
import { releasesWith } from '../kubernetes/releases.ts'
import { settingsOf } from '../old-formats/plan.ts'
import { change } from '../plan/changes.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

export function adaptEtcdHeartbeat(step: Step, plan: Plan): string | null {
  const { state, now } = step
  const current = heartbeatIn(settingsOf(plan))
  const heartbeatMs = current === null ? null : desiredHeartbeatMs(step, plan, current)
  if (current === null || heartbeatMs === null || heartbeatMs === current) {
    state.heartbeatChange = null
    return null
  }
  if (state.heartbeatChange?.heartbeatMs !== heartbeatMs) state.heartbeatChange = { heartbeatMs, since: now }
  if (now - state.heartbeatChange.since < changeDelayMs(plan, heartbeatMs > current)) return null
  const what = { kind: 'pace', heartbeatMs } as const
  if (!isPossible(step, plan, what)) return null
  log(step, 'info', 'datastore.pace', { heartbeatMs })
  propose(step, what)
  return 'etcd to follow the latency between the servers'
}

const changeDelayMs = ({ datastore }: Plan, isSlower: boolean): number =>
  datastore.clusterId === null ? 0 : isSlower ? HEARTBEAT_SLOWER_AFTER_MS : HEARTBEAT_FASTER_AFTER_MS

/**
 * Returns the etcd heartbeat interval that suits the latencies between servers, or null to change nothing. The interval
 * is shortened only if every server has reported, because a missing server may be the most distant one.
 */
function desiredHeartbeatMs(step: Step, plan: Plan, current: number): number | null {
  const { state, now } = step
  const distances = plan.voters.flatMap((id) => latenciesFrom(state, id, plan.voters))
  const heartbeatMs = heartbeatFor(plan.settings.distribution, longestLatency(distances)?.ms ?? 0, current)

  const hasReported = (id: Plan['voters'][number]): boolean =>
    id === state.id || (isAlive(state, id, now) && factsOf(state, id) !== undefined)

  return heartbeatMs > current || plan.voters.every(hasReported) ? heartbeatMs : null
}

function isPossible(
  { state, crypto }: Step,
  plan: Plan,
  what: { kind: 'pace'; heartbeatMs: number },
): boolean {
  const cause = { what, by: state.id, term: state.replication.leaderTerm, index: 0, at: 0 }
  return plan.voters.every((id) => acceptsEtcdArguments(state, id)) && change(crypto, plan, cause) !== null
}

/** Whether the server's k3s release has `--etcd-arg`, which muster needs to change etcd's heartbeat interval. */
const acceptsEtcdArguments = (state: NodeState, id: Plan['voters'][number]): boolean =>
  releasesWith('etcd-arguments', factsOf(state, id)?.distribution?.version ?? null) === null
