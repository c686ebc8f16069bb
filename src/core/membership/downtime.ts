/**
 * Counts how long each member has been unreachable. Every server keeps and saves these counters, so that they survive
 * leader changes and restarts.
 *
 * Time counts only while this server is running and has a leader, because a member may have been alive while this
 * server was partitioned. A member's counter restarts if the member renewed its gossip record in the meantime.
 */
import { type Millis, millis, type NodeId } from '../base/ids.ts'
import { after, type Step, wallNow } from '../base/step.ts'
import { DOWNTIME_GAP_MAX_MS, DOWNTIME_SAVE_MS, MEMBERSHIP_MS, UNREACHABLE_AFTER_MS } from '../base/timing.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { recordOf } from '../gossip/gossip.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import type { Downtime, DowntimeState, SavedDowntime } from './state.ts'

/** Restores the saved downtime counters, unless they are too old or the wall clock (`wallMs`) was set back. */
export function restoreDowntime(now: Millis, kept: SavedDowntime | null, wallMs: number): DowntimeState {
  const awayMs = kept === null ? Number.NaN : wallMs - kept.at
  const isFresh = awayMs >= 0 && awayMs <= DOWNTIME_GAP_MAX_MS
  const members = (isFresh ? (kept?.members ?? []) : []).map(
    ({ id, ms, seq }) => [id, { since: millis(now - ms), seq }] as const,
  )
  return { members: new Map(members), checkAt: now, saveAt: now, isKept: kept !== null }
}

export function downtimeMs({ downtime }: NodeState, id: NodeId, now: Millis): number | null {
  const known = downtime.members.get(id)
  return known === undefined ? null : Math.max(0, now - known.since)
}

export function trackDowntime(step: Step, plan: Plan): void {
  const { state, now } = step
  const { downtime, heard } = state
  const { members } = downtime
  if (now < downtime.checkAt) return
  const missedMs = now - downtime.checkAt
  if (missedMs >= UNREACHABLE_AFTER_MS) excludeGap(members, missedMs + MEMBERSHIP_MS)
  downtime.checkAt = after(step, MEMBERSHIP_MS)
  for (const { id } of plan.members) {
    // Reset the member's downtime if it is alive, or if the whole cluster is shutting down or starting up again.
    if (isAlive(state, id, now) || state.shutdown !== null) {
      members.delete(id)
      continue
    }
    const known = members.get(id)
    const seq = recordOf(state, id)?.seq ?? 0
    // Reset the member's downtime if it has sent any message since it became unreachable. It was then up at least
    // briefly, even if this node never listed it as alive.
    const isBroken = known === undefined || seq > known.seq || (heard.get(id) ?? known.since) > known.since
    if (isBroken) members.set(id, { since: now, seq })
  }
  if (members.size > 0) {
    const there = new Set(plan.members.map(({ id }) => id))
    for (const id of members.keys()) if (!there.has(id)) members.delete(id)
  }
  saveCounters(step)
}

function excludeGap(members: Map<NodeId, Downtime>, ms: number): void {
  if (ms > DOWNTIME_GAP_MAX_MS) members.clear()
  for (const [id, { since, seq }] of members) members.set(id, { since: millis(since + ms), seq })
}

function saveCounters(step: Step): void {
  const { state, now, effects } = step
  const { downtime } = state
  const { members } = downtime
  if (now < downtime.saveAt || (members.size === 0 && !downtime.isKept)) return
  downtime.saveAt = after(step, DOWNTIME_SAVE_MS)
  downtime.isKept = members.size > 0
  const kept = [...members].map(([id, { since, seq }]) => ({ id, ms: Math.round(now - since), seq }))
  effects.push({ kind: 'downtime', downtime: { at: wallNow(step), members: kept } })
}
