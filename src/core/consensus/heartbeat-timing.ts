/** How often agents send heartbeats, and when silence counts. Large clusters spare the leader. */
import type { NodeId } from '../base/ids.ts'
import {
  CONNECTED_SILENT_MS,
  FACTS_REPEAT_MS,
  FULL_RATE_HEARTBEATS_MAX,
  IDLE_MEMBER_HEARTBEAT_MS,
  LARGE_CLUSTER_SILENT_MS,
  LEADER_QUORUM_MS,
  MEMBER_HEARTBEAT_MS,
  SILENT_MS,
} from '../base/timing.ts'
import type { NodeState } from '../state.ts'
import { isLargeCluster, planOf, votersOf } from './voters.ts'

/** 16 s with a thousand members. */
export function memberHeartbeatMs(state: NodeState): number {
  const members = planOf(state)?.members.length ?? 0
  return Math.round(MEMBER_HEARTBEAT_MS * Math.max(1, members / FULL_RATE_HEARTBEATS_MAX))
}

/** An image on trial may isolate this machine, which must show soon. */
const isOnTrial = ({ os: { facts } }: NodeState): boolean => facts?.trial != null

export function agentHeartbeatMs(state: NodeState): number {
  // It signed the entry that makes it a voter.
  const mayStand = state.replication.role !== 'idle'
  return mayStand || isOnTrial(state)
    ? MEMBER_HEARTBEAT_MS
    : Math.max(memberHeartbeatMs(state), IDLE_MEMBER_HEARTBEAT_MS)
}

/** Short without a connection: a living node would have reconnected. */
export function silentAfterMs(state: NodeState, id: NodeId): number {
  const plan = planOf(state)
  if (plan === null || !state.links.has(id)) return SILENT_MS
  const isOfCrowd = isLargeCluster(plan) && !votersOf(state).includes(id)
  return isOfCrowd ? Math.max(LARGE_CLUSTER_SILENT_MS, 2 * memberHeartbeatMs(state)) : CONNECTED_SILENT_MS
}

export const factsStaleAfterMs = (state: NodeState): number =>
  Math.max(FACTS_REPEAT_MS, 2 * memberHeartbeatMs(state))

/** Voters hear the leader's heartbeats, agents only its answers. */
export function leaderSilentAfterMs(state: NodeState): number {
  const isAgent = state.replication.role === 'idle'
  return isAgent && !isOnTrial(state)
    ? Math.max(LEADER_QUORUM_MS, 2 * memberHeartbeatMs(state))
    : LEADER_QUORUM_MS
}
