/** Computes heartbeat intervals and liveness timeouts. Both grow in large clusters to limit the leader's load. */
import type { NodeId } from '../base/ids.ts'
import {
  CHECK_QUORUM_TIMEOUT_MS,
  CONNECTED_PEER_TIMEOUT_MS,
  FULL_HEARTBEAT_RATE_MEMBERS_MAX,
  IDLE_MEMBER_HEARTBEAT_INTERVAL_MS,
  LARGE_CLUSTER_PEER_TIMEOUT_MS,
  MEMBER_HEARTBEAT_INTERVAL_MS,
  STATUS_RESEND_INTERVAL_MS,
  UNREACHABLE_AFTER_MS,
} from '../base/timing.ts'
import type { NodeState } from '../state.ts'
import { isLargeCluster, planOf, votersOf } from './voters.ts'

/** Returns the member heartbeat interval for the cluster's size, for example 16 s with 1,000 members. */
export function memberHeartbeatMs(state: NodeState): number {
  const memberCount = planOf(state)?.members.length ?? 0
  return Math.round(MEMBER_HEARTBEAT_INTERVAL_MS * Math.max(1, memberCount / FULL_HEARTBEAT_RATE_MEMBERS_MAX))
}

/**
 * Whether the machine is test-booting a new OS image. It then sends heartbeats more often, to notice sooner if the
 * image has broken its network.
 */
const isTrialBoot = ({ os: { observed: observedOs } }: NodeState): boolean => observedOs?.trial != null

export function agentHeartbeatMs(state: NodeState): number {
  // An agent that is being promoted to server already has a Raft role, and sends heartbeats more often.
  const hasRaftRole = state.replication.role !== 'idle'
  return hasRaftRole || isTrialBoot(state)
    ? MEMBER_HEARTBEAT_INTERVAL_MS
    : Math.max(memberHeartbeatMs(state), IDLE_MEMBER_HEARTBEAT_INTERVAL_MS)
}

/** Returns a peer's liveness timeout. It is short for a disconnected peer, because a live one would reconnect. */
export function peerTimeoutMs(state: NodeState, id: NodeId): number {
  const plan = planOf(state)
  if (plan === null || !state.links.has(id)) return UNREACHABLE_AFTER_MS
  const isScaled = isLargeCluster(plan) && !votersOf(state).includes(id)
  return isScaled
    ? Math.max(LARGE_CLUSTER_PEER_TIMEOUT_MS, 2 * memberHeartbeatMs(state))
    : CONNECTED_PEER_TIMEOUT_MS
}

/** Returns how long the leader trusts a node's last status report without a new heartbeat. */
export const statusStaleAfterMs = (state: NodeState): number =>
  Math.max(STATUS_RESEND_INTERVAL_MS, 2 * memberHeartbeatMs(state))

/**
 * Returns how long this node waits without a message before it considers the leader lost. Agents in large clusters wait
 * longer, because they send heartbeats less often and the leader only replies to those.
 */
export function leaderTimeoutMs(state: NodeState): number {
  const isAgent = state.replication.role === 'idle'
  return isAgent && !isTrialBoot(state)
    ? Math.max(CHECK_QUORUM_TIMEOUT_MS, 2 * memberHeartbeatMs(state))
    : CHECK_QUORUM_TIMEOUT_MS
}
