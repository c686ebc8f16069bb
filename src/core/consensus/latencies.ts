/** Reads round-trip times between nodes, in milliseconds. Nearby nodes are omitted, so a LAN has no entries. */
import type { NodeId } from '../base/ids.ts'
import { LATENCY_MEASUREMENT_TIMEOUT_MS } from '../base/timing.ts'
import type { NodeStatusReport } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import { reportedStatusOf } from './heartbeats.ts'
import { isLeader, planOf } from './voters.ts'

export interface LatencyBetween {
  readonly between: readonly [NodeId, NodeId]
  readonly ms: number
}

/** Returns until when bootstrap waits for the latency to newly connected peers to be measured. */
export const latencyKnownAt = ({ latencies, links }: NodeState): number =>
  Math.max(
    0,
    ...[...latencies].flatMap(([id, ms]) =>
      ms === null && links.has(id) ? (links.get(id) ?? 0) + LATENCY_MEASUREMENT_TIMEOUT_MS : [],
    ),
  )

/** Returns the servers to which this node has a high latency, for its status report. */
export function farServers(state: NodeState): NonNullable<NodeStatusReport['far']> {
  const plan = planOf(state)
  if (plan === null || state.latencies.size === 0) return []
  return plan.voters.flatMap((id) => {
    const ms = state.latencies.get(id) ?? null
    return ms === null ? [] : { id, ms }
  })
}

/** Returns the latency from one node to each of the others, using the highest value that either side measured. */
export function latenciesFrom(state: NodeState, from: NodeId, to: readonly NodeId[]): LatencyBetween[] {
  return to.flatMap((id) => {
    if (id === from) return []

    const localMs = localLatency(state, from, id)
    const measurementsMs = [reportedLatency(state, from, id), reportedLatency(state, id, from), localMs]
    const ms = Math.max(...measurementsMs)
    return ms === 0 ? [] : { between: [from, id] as const, ms }
  })
}

/** Returns the latency that this node measured between two nodes, or 0. It measures only its own connections. */
function localLatency({ id, latencies }: NodeState, from: NodeId, to: NodeId): number {
  if (from === id) return latencies.get(to) ?? 0
  if (to === id) return latencies.get(from) ?? 0
  return 0
}

/** Whether any node has a high latency. This lets callers skip checking every pair of nodes on a LAN. */
export const isAnyNodeFar = (state: NodeState): boolean =>
  state.latencies.size > 0 ||
  (isLeader(state) && [...state.heartbeats.statuses.values()].some(({ far }) => far !== undefined))

/** Returns the latency that a node reported, or 0. Only the current leader has up-to-date reports. */
const reportedLatency = (state: NodeState, from: NodeId, to: NodeId): number =>
  (isLeader(state) ? reportedStatusOf(state, from)?.far?.find(({ id }) => id === to)?.ms : null) ?? 0

export const longestLatency = (latencies: readonly LatencyBetween[]): LatencyBetween | null =>
  latencies.reduce<LatencyBetween | null>(
    (longest, latency) => (longest === null || latency.ms > longest.ms ? latency : longest),
    null,
  )
