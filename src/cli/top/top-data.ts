/** Defines the sanitized data that `muster top` displays. */
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import type { StatusExtras } from '../status/status-text.ts'

export type TrafficCounters = Awaited<ReturnType<DaemonClient['traffic']>>

/** Traffic rates in bytes per second. */
export interface TrafficRate {
  readonly received: number
  readonly sent: number
}

export interface TopData extends StatusExtras {
  readonly status: StatusDocument
  /** The connection error while the daemon is unreachable and the data is stale, and otherwise null. */
  readonly daemonError: string | null
  readonly history: readonly HistoryEntry[]
  readonly traffic: TrafficCounters
  readonly rates: ReadonlyMap<string, TrafficRate>
  readonly log: readonly string[]
}

/** Computes traffic rates from two samples. Machines whose counters were reset are left out. */
export function computeRates(
  previousSample: TrafficCounters,
  currentSample: TrafficCounters,
  seconds: number,
): Map<string, TrafficRate> {
  const previousById = new Map(previousSample.map((peer) => [peer.id, peer]))
  return new Map(
    currentSample.flatMap((peer) => {
      const previous = previousById.get(peer.id)
      if (previous === undefined || seconds <= 0) return []
      const rate = {
        received: (peer.receivedBytes - previous.receivedBytes) / seconds,
        sent: (peer.sentBytes - previous.sentBytes) / seconds,
      }
      return rate.received < 0 || rate.sent < 0 ? [] : [[peer.id, rate]]
    }),
  )
}
