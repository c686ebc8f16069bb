/**
 * Counts how long each member has been unreachable. Every server keeps and saves these counters, so that they survive
 * leader changes and restarts.
 *
 * A server that is stopped or partitioned cannot tell whether a member is down. Time therefore counts only while this
 * server is running and has a leader. If a member has renewed its gossip record in the meantime, it was alive, and its
 * counter restarts.
 */
import { type Millis, millis, type NodeId } from '../base/ids.ts'
import { deadlineAfter, type Step, wallNow } from '../base/step.ts'
import {
  DOWNTIME_GAP_MAX_MS,
  DOWNTIME_SAVE_INTERVAL_MS,
  MEMBERSHIP_CHECK_INTERVAL_MS,
  UNREACHABLE_AFTER_MS,
} from '../base/timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { recordOf } from '../gossip/gossip.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import type { Downtime, DowntimeState, SavedDowntime } from './state.ts'

/** Restores the saved downtime counters, unless they are too old or the wall clock (`wallMs`) was set back. */
export function restoreDowntime(now: Millis, saved: SavedDowntime | null, wallMs: number): DowntimeState {
  const awayMs = saved === null ? Number.NaN : wallMs - saved.at
  const isFresh = awayMs >= 0 && awayMs <= DOWNTIME_GAP_MAX_MS
  const members = (isFresh ? (saved?.members ?? []) : []).map(
    ({ id, ms, seq }) => [id, { since: millis(now - ms), seq }] as const,
  )
  return { members: new Map(members), checkAt: now, saveAt: now, hasSavedCounters: saved !== null }
}

/** Returns how long a member has been unreachable, or null if this node has no counter for it. */
export function downtimeMs({ downtime }: NodeState, id: NodeId, now: Millis): number | null {
  const counter = downtime.members.get(id)
  return counter === undefined ? null : Math.max(0, now - counter.since)
}

export function trackDowntime(step: Step, plan: Plan): void {
  const { state, now } = step
  const { downtime, lastSeen } = state
  const { members } = downtime
  if (now < downtime.checkAt) return

  const missedMs = now - downtime.checkAt
  if (missedMs >= UNREACHABLE_AFTER_MS) excludeGap(members, missedMs + MEMBERSHIP_CHECK_INTERVAL_MS)
  downtime.checkAt = deadlineAfter(step, MEMBERSHIP_CHECK_INTERVAL_MS)

  for (const { id } of plan.members) {
    // Reset the member's downtime if it is alive, or if the whole cluster is shutting down or starting up again.
    if (isAlive(state, id, now) || state.shutdown !== null) {
      members.delete(id)
      continue
    }

    const counter = members.get(id)
    const seq = recordOf(state, id)?.seq ?? 0
    // Reset the member's downtime if it has sent any message since it became unreachable. It was then up at least
    // briefly, even if this node never listed it as alive.
    const shouldRestart =
      counter === undefined || seq > counter.seq || (lastSeen.get(id) ?? counter.since) > counter.since
    if (shouldRestart) members.set(id, { since: now, seq })
  }

  if (members.size > 0) {
    const memberIds = new Set(plan.members.map(({ id }) => id))
    for (const id of members.keys()) if (!memberIds.has(id)) members.delete(id)
  }
  saveCounters(step)
}

/** Excludes a period in which this server could not observe its peers. A long gap discards the counters. */
function excludeGap(members: Map<NodeId, Downtime>, gapMs: number): void {
  if (gapMs > DOWNTIME_GAP_MAX_MS) members.clear()
  for (const [id, { since, seq }] of members) members.set(id, { since: millis(since + gapMs), seq })
}

function saveCounters(step: Step): void {
  const { state, now, effects } = step
  const { downtime } = state
  const { members } = downtime
  if (now < downtime.saveAt || (members.size === 0 && !downtime.hasSavedCounters)) return

  downtime.saveAt = deadlineAfter(step, DOWNTIME_SAVE_INTERVAL_MS)
  downtime.hasSavedCounters = members.size > 0
  const counters = [...members].map(([id, { since, seq }]) => ({ id, ms: Math.round(now - since), seq }))
  effects.push({ kind: 'downtime', downtime: { at: wallNow(step), members: counters } })
}
