/**
 * Is this server isolated, so that it counts for no quorum? An image on trial may be the cause. Then nobody
 * can permit the way back, and nobody needs this server: it rolls back without a permit (os-rollout-step.ts).
 *
 * Reachability does not decide this: a server that receives nothing may still be heard, and one that reaches
 * a single other may have the vote which that one needs. But only answers to a leader count for a quorum, so
 * what decides is whether it has one:
 * - A server that signs entries and answers heartbeats knows its leader; one that votes will in a moment.
 * - Its datastore member says if it has no leader. One that does not answer has none if the mesh has lost
 *   every path: no handshake has succeeded for longer than its keys last.
 *
 * That must last for {@link ISOLATED_MS} while this node keeps checking: a frozen process starts again. If
 * the image isolates only muster, the datastore must have a healthy majority without this server.
 *
 * The network may heal in the very moment of the reboot. Still no other server goes down with this one: it
 * holds the act by its own plan, and from the order to reboot on it permits nobody (permits.ts). If another
 * gets its permits all the same, a majority is healthy without this one. So two isolated servers may roll
 * back at once.
 */

import { type Millis, millis } from '../base/ids.ts'
import type { Deadline, Step } from '../base/step.ts'
import { DATASTORE_SILENT_MS, ISOLATED_GAP_MS, ISOLATED_MS, OS_ROLLOUT_STEP_MS } from '../base/timing.ts'
import { planOf } from '../consensus/voters.ts'
import { isDatastoreInternal, type Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import { canDatastoreSpare, isDowntimeAccepted } from './permits.ts'

/** Held without a break, when last seen. */
export interface LastingCondition {
  readonly since: Millis
  readonly seenAt: Millis
}

export function tickIsolated({ state, now }: Step): void {
  const { os, replication } = state
  const plan = planOf(state)
  if (os.selfRollbackAt !== null && now - os.selfRollbackAt >= OS_ROLLOUT_STEP_MS) os.selfRollbackAt = null
  const isOnTrial = plan !== null && os.facts?.trial != null
  // The only voter is its own leader and quorum.
  os.leaderless = isOnTrial ? lasting(os.leaderless, replication.leader === null, now, ISOLATED_GAP_MS) : null
  if (isOnTrial) watchDatastoreLeader(state, plan, now)
  else os.datastoreLeaderless = null
}

export function watchDatastoreLeader(state: NodeState, plan: Plan, now: Millis): void {
  const { os } = state
  os.datastoreLeaderless = lasting(
    os.datastoreLeaderless,
    isMemberLeaderless(state, plan),
    now,
    DATASTORE_SILENT_MS,
  )
}

/** @param isSo null: unknown, which is no break within `breakMs` */
function lasting(
  before: LastingCondition | null,
  isSo: boolean | null,
  now: Millis,
  breakMs: number,
): LastingCondition | null {
  const known = before !== null && now - before.seenAt <= breakMs ? before : null
  if (isSo === null) return known
  return isSo ? { since: known?.since ?? now, seenAt: now } : null
}

function isMemberLeaderless(state: NodeState, plan: Plan): boolean | null {
  const { healthy, voter, leaderless } = state.distribution
  if (healthy) return false
  if (leaderless === true || isWithoutPaths(state, plan)) return true
  return voter ? false : null
}

/** A path that the mesh has not reported may exist. */
function isWithoutPaths({ id, mesh }: NodeState, plan: Plan): boolean {
  const lost = new Set(mesh.peers.filter(({ path }) => path === 'none').map((peer) => peer.id))
  return plan.members.every((member) => member.id === id || lost.has(member.id))
}

const hasLasted = (known: LastingCondition | null): boolean =>
  known !== null && known.seenAt - known.since >= ISOLATED_MS

export const isIsolated = (state: NodeState, plan: Plan): boolean =>
  hasLasted(state.os.leaderless) && isDatastoreUnaffected(state, plan)

export function isDatastoreUnaffected(state: NodeState, plan: Plan): boolean {
  if (!isDatastoreInternal(plan) || isDowntimeAccepted(plan)) return true
  if (state.distribution.healthy) return canDatastoreSpare(state, plan, state.id)
  // A member that does not answer may have found a leader since its last report.
  return hasLasted(state.os.datastoreLeaderless) && isMemberLeaderless(state, plan) === true
}

export const isolatedDeadlines = ({ os: { leaderless } }: NodeState, now: Millis): Deadline[] =>
  leaderless === null || now >= leaderless.since + ISOLATED_MS
    ? []
    : [{ at: millis(leaderless.since + ISOLATED_MS), why: 'being cut off' }]
