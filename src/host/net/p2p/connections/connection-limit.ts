/**
 * Limits connections: some for any token holder, and one per member, or a leader would reject every machine
 * after the first three hundred.
 */
import { pollEvery } from '../../../base/shared-timer.ts'

export interface ConnectionCounter {
  getMaxConnections(): number
  setMaxConnections(limit: number): void
}

/** Kept unasked: in a large cluster, connecting is most of the cost of forming. */
export const CONNECTIONS_KEPT = 32
/** Beyond the members': a token holder can invent peers. */
export const STRANGERS_MAX = 300
const ADJUST_MS = 5_000

export function limitConnections(counter: ConnectionCounter, members: () => number): () => void {
  return pollEvery(ADJUST_MS, () => {
    const limit = STRANGERS_MAX + members()
    if (limit !== counter.getMaxConnections()) counter.setMaxConnections(limit)
  })
}
