/** Raises libp2p's connection limit by one per member, so that the leader of a large cluster accepts them all. */
import { pollEvery } from '../../../base/shared-timer.ts'

export interface ConnectionCounter {
  getMaxConnections(): number
  setMaxConnections(limit: number): void
}

/**
 * How many connections a node opens proactively. It is limited, because connection setup dominates the cost of forming
 * a large cluster.
 */
export const TARGET_CONNECTIONS = 32
/**
 * The number of connections allowed in addition to one per member. A limit is needed, because anyone with the token can
 * create any number of peer IDs.
 */
export const NON_MEMBER_CONNECTIONS_MAX = 300
const ADJUST_INTERVAL_MS = 5_000

export function limitConnections(counter: ConnectionCounter, memberCount: () => number): () => void {
  return pollEvery(ADJUST_INTERVAL_MS, () => {
    const limit = NON_MEMBER_CONNECTIONS_MAX + memberCount()
    if (limit !== counter.getMaxConnections()) counter.setMaxConnections(limit)
  })
}
