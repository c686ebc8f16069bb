/**
 * Detects that a server has lost contact with the cluster during the trial boot of a new OS image.
 *
 * A rollback is a reboot, so a server normally needs approval (a permit) from a majority of the servers first. If the
 * new image has broken the network, that approval never arrives. An isolated server counts towards no quorum, so it may
 * roll back without a permit (os-rollout-step.ts).
 *
 * **How isolation is detected.** Unreachable peers do not prove that the cluster can do without this server. Peers may
 * still receive its messages although it receives none, and a single reachable peer may need its vote. However, a
 * server counts towards a quorum only by replying to a leader. The test is therefore whether it has a leader, in both
 * of the consensus groups that it belongs to:
 * - In muster's consensus, a server that signs entries and answers heartbeats knows its leader. A server that is voting
 *   in an election will soon know one.
 * - In the datastore, the local member reports when it has no leader. If the member does not respond, it counts as
 *   leaderless only if the mesh has no path to any peer, which means that no WireGuard handshake has succeeded within
 *   the lifetime of the session keys.
 *
 * The server must observe the lack of a leader continuously for {@link ISOLATED_AFTER_MS}, so the timer restarts after
 * the process was frozen. If only muster is isolated and the datastore member still works, the datastore must have a
 * healthy majority without this server.
 *
 * **Why this is safe if the network recovers during the reboot.** The risk is that a second server, which the quorum
 * needs, goes down at the same time. But this server holds the disruption lock in its copy of the plan, and grants no
 * permits once it has requested its reboot (permits.ts). Another server can therefore get its permits only from a
 * majority that is healthy without this server. Two servers that are both isolated may roll back at the same time.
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

/** Updates how long muster and the datastore have been without a leader during a trial boot. */
export function tickIsolated({ state, now }: Step): void {
  const { os, replication } = state
  const plan = planOf(state)
  if (os.selfRollbackAt !== null && now - os.selfRollbackAt >= OS_ROLLOUT_STEP_TIMEOUT_MS) {
    os.selfRollbackAt = null
  }

  const isOnTrial = plan !== null && os.observed?.trial != null
  // During the trial boot of a new OS image, track how long this node has been without a leader. A long time suggests
  // that the image has broken the network.
  os.leaderless = isOnTrial
    ? trackCondition(os.leaderless, replication.leader === null, now, ISOLATION_CHECK_GAP_MAX_MS)
    : null
  if (isOnTrial) watchDatastoreLeader(state, plan, now)
  else os.datastoreLeaderless = null
}

/** Updates how long the local datastore member has been without a leader. */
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

/** Whether the local datastore member has no leader, or null if that is unknown. */
function isMemberLeaderless(state: NodeState, plan: Plan): boolean | null {
  const { healthy, voter, leaderless } = state.distribution
  if (healthy) return false
  if (leaderless === true || hasNoMeshPaths(state, plan)) return true
  // A member that reports being a voter, and no lack of a leader, counts as having one. Otherwise nothing is known.
  return voter ? false : null
}

/** Whether the VPN reports every other member as unreachable. A member missing from the report may be reachable. */
function hasNoMeshPaths({ id, mesh }: NodeState, plan: Plan): boolean {
  const unreachableIds = new Set(mesh.peers.filter(({ path }) => path === 'none').map((peer) => peer.id))
  return plan.members.every((member) => member.id === id || unreachableIds.has(member.id))
}

const hasLasted = (condition: LastingCondition | null): boolean =>
  condition !== null && condition.seenAt - condition.since >= ISOLATED_AFTER_MS

/** Whether this server may roll back without a permit, because neither muster's quorum nor etcd's depends on it. */
export const isIsolated = (state: NodeState, plan: Plan): boolean =>
  hasLasted(state.os.leaderless) && isDatastoreUnaffected(state, plan)

/** Whether the datastore allows this server to reboot: it does not need the server, or downtime was accepted. */
export function isDatastoreUnaffected(state: NodeState, plan: Plan): boolean {
  if (!isDatastoreInternal(plan) || isDowntimeAccepted(plan)) return true
  if (state.distribution.healthy) return canDatastoreSpare(state, plan, state.id)

  // Rebooting cannot harm etcd if the local member has long been without a leader. Also check its current state,
  // because the recorded time includes periods in which etcd did not respond.
  return hasLasted(state.os.datastoreLeaderless) && isMemberLeaderless(state, plan) === true
}

/** Returns the time at which this server will have been without a leader for long enough to count as isolated. */
export const isolatedDeadlines = ({ os: { leaderless } }: NodeState, now: Millis): Deadline[] =>
  leaderless === null || now >= leaderless.since + ISOLATED_AFTER_MS
    ? []
    : [{ at: millis(leaderless.since + ISOLATED_AFTER_MS), why: 'being cut off' }]
