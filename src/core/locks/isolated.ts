/**
 * Detects that this server is isolated and counts towards no quorum, possibly because of a trial image. The server then
 * cannot get approval (a permit) to reboot, and rolls back without one (os-rollout-step.ts).
 *
 * Reachability is not the test: a server that receives nothing may still be heard, and a server that reaches only one
 * peer may have the vote which that peer needs. Only replies to a leader count for a quorum, so the test is whether the
 * server has a leader:
 * - A server that signs entries and answers heartbeats knows its leader. A server that votes soon will.
 * - The datastore member reports if it has no leader. An unresponsive member has no leader if the mesh has lost every
 *   path, which means that no handshake has succeeded within the lifetime of the session keys.
 *
 * The condition must be observed continuously for {@link ISOLATED_AFTER_MS}, so the timer restarts after the process was
 * frozen. If the image isolates only muster, the datastore must have a healthy majority without this server.
 *
 * Even if the network recovers during the reboot, no needed server goes down too. This server holds the disruption lock
 * in its own plan, and grants no permits once it has requested the reboot (permits.ts). If another server still gets
 * its permits, a majority is healthy without this server. Two isolated servers may therefore roll back at once.
 */

import { type Millis, millis } from '../base/ids.ts'
import type { Deadline, Step } from '../base/step.ts'
import {
  DATASTORE_LEADERLESS_REPORT_TTL_MS,
  ISOLATED_AFTER_MS,
  ISOLATION_CHECK_GAP_MAX_MS,
  OS_ROLLOUT_STEP_TIMEOUT_MS,
} from '../base/timing.ts'
import { planOf } from '../consensus/voters.ts'
import { isDatastoreInternal, type Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import { canDatastoreSpare, isDowntimeAccepted } from './permits.ts'
import type { LastingCondition } from './state.ts'

export function tickIsolated({ state, now }: Step): void {
  const { os, replication } = state
  const plan = planOf(state)
  if (os.selfRollbackAt !== null && now - os.selfRollbackAt >= OS_ROLLOUT_STEP_TIMEOUT_MS) {
    os.selfRollbackAt = null
  }

  const isOnTrial = plan !== null && os.facts?.trial != null
  // During the trial boot of a new OS image, track how long this node has been without a leader. A long time suggests
  // that the image has broken the network.
  os.leaderless = isOnTrial
    ? trackCondition(os.leaderless, replication.leader === null, now, ISOLATION_CHECK_GAP_MAX_MS)
    : null
  if (isOnTrial) watchDatastoreLeader(state, plan, now)
  else os.datastoreLeaderless = null
}

export function watchDatastoreLeader(state: NodeState, plan: Plan, now: Millis): void {
  const { os } = state
  os.datastoreLeaderless = trackCondition(
    os.datastoreLeaderless,
    isMemberLeaderless(state, plan),
    now,
    DATASTORE_LEADERLESS_REPORT_TTL_MS,
  )
}

/**
 * Tracks how long a condition has been continuously true. `isTrue` is null if the condition could not be checked. The
 * time starts again from zero if two observations are more than `maxGapMs` apart.
 */
function trackCondition(
  previous: LastingCondition | null,
  isTrue: boolean | null,
  now: Millis,
  maxGapMs: number,
): LastingCondition | null {
  const current = previous !== null && now - previous.seenAt <= maxGapMs ? previous : null
  if (isTrue === null) return current
  return isTrue ? { since: current?.since ?? now, seenAt: now } : null
}

function isMemberLeaderless(state: NodeState, plan: Plan): boolean | null {
  const { healthy, voter, leaderless } = state.distribution
  if (healthy) return false
  if (leaderless === true || hasNoMeshPaths(state, plan)) return true
  return voter ? false : null
}

/** Whether the VPN reports every other member as unreachable. A member missing from the report may be reachable. */
function hasNoMeshPaths({ id, mesh }: NodeState, plan: Plan): boolean {
  const unreachableIds = new Set(mesh.peers.filter(({ path }) => path === 'none').map((peer) => peer.id))
  return plan.members.every((member) => member.id === id || unreachableIds.has(member.id))
}

const hasLasted = (condition: LastingCondition | null): boolean =>
  condition !== null && condition.seenAt - condition.since >= ISOLATED_AFTER_MS

export const isIsolated = (state: NodeState, plan: Plan): boolean =>
  hasLasted(state.os.leaderless) && isDatastoreUnaffected(state, plan)

export function isDatastoreUnaffected(state: NodeState, plan: Plan): boolean {
  if (!isDatastoreInternal(plan) || isDowntimeAccepted(plan)) return true
  if (state.distribution.healthy) return canDatastoreSpare(state, plan, state.id)

  // Rebooting cannot harm etcd if the local member has long been without a leader. Also check its current state,
  // because the recorded time includes periods in which etcd did not respond.
  return hasLasted(state.os.datastoreLeaderless) && isMemberLeaderless(state, plan) === true
}

export const isolatedDeadlines = ({ os: { leaderless } }: NodeState, now: Millis): Deadline[] =>
  leaderless === null || now >= leaderless.since + ISOLATED_AFTER_MS
    ? []
    : [{ at: millis(leaderless.since + ISOLATED_AFTER_MS), why: 'being cut off' }]
