/**
 * Reports high-latency peers to the core state machine. One slow ping is not enough, because the peer's daemon may just
 * be busy. High latency must be confirmed by the kernel's TCP round-trip time (which for a relayed connection covers
 * only the hop to the relay), by probes over a direct WireGuard path, or by slow pings over several minutes.
 */
import type { Connection } from '@libp2p/interface'
import { type NodeId, nodeId } from '../../../../core/base/ids.ts'
import { pollEvery } from '../../../base/shared-timer.ts'
import { ipOf, portOf } from '../addresses/addresses.ts'
import type { Connections } from '../connections/connections.ts'
import { relayOf } from '../relay/relayed-connection.ts'
import { kernelRoundTrips } from './kernel-round-trips.ts'
import type { RoundTrips } from './round-trips.ts'

const NEAR_RTT_MAX_MS = 50
const CHECK_INTERVAL_MS = 30_000
/** A peer counts as high-latency after this many consecutive slow pings, even if no other measurement confirms them. */
const SLOW_PINGS_MIN = 20
/**
 * A peer counts as high-latency after this many slow measurements over the mesh. Few are needed, because the peer's
 * kernel answers these probes, so a busy daemon cannot delay them.
 */
const SLOW_MESH_PROBES_MIN = 2

export interface FarPeer {
  readonly id: NodeId
  /** The round-trip time in milliseconds, or null until it has been measured. */
  readonly ms: number | null
}

export interface FarPeers {
  opened(peer: string): void
  closed(peer: string): void
  stop(): void
}

interface FarPeersOptions {
  readonly connections: Pick<Connections, 'connectionTo' | 'peers'>
  readonly roundTrips: Pick<RoundTrips<Connection>, 'cachedRttMs' | 'pingNow'>
  meshRttMs(peer: string): number | null
  onChange(farPeers: readonly FarPeer[]): void
}

export function watchFarPeers({ connections, roundTrips, meshRttMs, onChange }: FarPeersOptions): FarPeers {
  const farPeers = new Map<string, number | null>()
  /** For each peer, the number of consecutive slow pings that the kernel's TCP round-trip time did not confirm. */
  const slowPingCounts = new Map<string, number>()
  let lastReport = '[]'
  let isStopped = false

  const report = (): void => {
    const list = [...farPeers].map(([id, rttMs]) => ({ id: nodeId(id), ms: rttMs }))
    const text = JSON.stringify(list)
    if (text === lastReport || isStopped) return
    lastReport = text
    onChange(list)
  }

  const recordRtt = (peer: string, rttMs: number): void => {
    const previousMs = farPeers.get(peer) ?? null
    if (rttMs <= NEAR_RTT_MAX_MS) farPeers.delete(peer)
    else if (previousMs === null || hasChanged(previousMs, rttMs)) farPeers.set(peer, Math.round(rttMs))
    report()
  }

  /** Returns a lower bound for the round-trip time in ms from the kernel's TCP statistics, or null if unknown. */
  const kernelLowerBound = async (connection: Connection, pingMs: number): Promise<number | null> => {
    const relay = relayOf(connection.remoteAddr)
    if (relay === null) return await kernelRoundTrip(connection)

    const toRelay = connections.connectionTo(relay)
    const toRelayMs = toRelay && (await kernelRoundTrip(toRelay))
    if (toRelayMs === null) return null

    // Estimate a lower bound for the direct round trip to a relayed peer. By the triangle inequality, it is our round
    // trip to the relay minus the relay's round trip to the peer, and the latter is at most `pingMs - toRelayMs`.
    const lowerBoundMs = toRelayMs - (pingMs - toRelayMs)
    return lowerBoundMs > NEAR_RTT_MAX_MS ? lowerBoundMs : null
  }

  const evaluate = async (peer: string, connection: Connection, pingMs: number): Promise<void> => {
    const meshMs = connection.direct ? null : meshRttMs(peer)
    const rttMs = meshMs ?? pingMs
    const confirmedMs = rttMs <= NEAR_RTT_MAX_MS ? rttMs : await kernelLowerBound(connection, pingMs)
    if (connections.connectionTo(peer) === null) return

    const slowPings = confirmedMs === null ? (slowPingCounts.get(peer) ?? 0) + 1 : 0
    slowPingCounts.set(peer, slowPings)
    const isConsistentlySlow = slowPings >= (meshMs === null ? SLOW_PINGS_MIN : SLOW_MESH_PROBES_MIN)
    // An unconfirmed slow ping changes nothing until it recurs. A peer without an earlier result counts as near (0 ms).
    recordRtt(peer, confirmedMs ?? (isConsistentlySlow ? rttMs : (farPeers.get(peer) ?? 0)))
  }

  const measure = async (peer: string): Promise<void> => {
    const connection = connections.connectionTo(peer)
    if (connection !== null) await evaluate(peer, connection, await roundTrips.pingNow(connection))
  }

  // Recheck the peers' latency periodically. This adds no pings, because it uses the cached round-trip times.
  const stopPolling = pollEvery(CHECK_INTERVAL_MS, () => {
    for (const peer of connections.peers()) {
      const connection = connections.connectionTo(peer)
      const rttMs = connection === null ? null : roundTrips.cachedRttMs(connection, performance.now())
      if (connection !== null && rttMs !== null) void evaluate(peer, connection, rttMs)
    }
  })

  return {
    opened: (peer) => {
      farPeers.set(peer, null)
      report()
      void measure(peer)
    },
    closed: (peer) => {
      farPeers.delete(peer)
      slowPingCounts.delete(peer)
      report()
    },
    stop: () => {
      isStopped = true
      stopPolling()
    },
  }
}

async function kernelRoundTrip({ direct, remoteAddr }: Connection): Promise<number | null> {
  const ip = ipOf(remoteAddr)
  const port = portOf(remoteAddr)
  return direct && ip !== null && port !== null
    ? ((await kernelRoundTrips()).get(`${ip}:${port}`) ?? null)
    : null
}

/** Whether a round-trip time has changed by more than jitter. */
const hasChanged = (previousMs: number, currentMs: number): boolean =>
  Math.abs(currentMs - previousMs) > Math.max(previousMs / 5, 10)
