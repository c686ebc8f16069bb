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

const NEAR_MS = 50
const ROUND_MS = 30_000
/** A peer counts as high-latency after this many consecutive slow pings, even if no other measurement confirms them. */
const LATE_ROUNDS = 20
/**
 * A peer counts as high-latency after this many slow measurements over the mesh. Few are needed, because the peer's
 * kernel answers these probes, so a busy daemon cannot delay them.
 */
const LATE_ROUNDS_OF_MESH = 2

export interface FarPeer {
  readonly id: NodeId
  readonly ms: number | null
}

export interface FarPeers {
  opened(peer: string): void
  closed(peer: string): void
  stop(): void
}

interface FarPeersOptions {
  readonly connections: Pick<Connections, 'to' | 'peers'>
  readonly roundTrips: Pick<RoundTrips<Connection>, 'of' | 'pingNow'>
  meshMs(peer: string): number | null
  tell(far: readonly FarPeer[]): void
}

export function watchFarPeers({ connections, roundTrips, meshMs, tell }: FarPeersOptions): FarPeers {
  const far = new Map<string, number | null>()
  /** For each peer, the number of consecutive slow pings that the kernel's TCP round-trip time did not confirm. */
  const late = new Map<string, number>()
  let reported = '[]'
  let isStopped = false

  const report = (): void => {
    const list = [...far].map(([id, ms]) => ({ id: nodeId(id), ms }))
    const text = JSON.stringify(list)
    if (text === reported || isStopped) return
    reported = text
    tell(list)
  }

  const note = (peer: string, ms: number): void => {
    const before = far.get(peer) ?? null
    if (ms <= NEAR_MS) far.delete(peer)
    else if (before === null || hasChanged(before, ms)) far.set(peer, Math.round(ms))
    report()
  }

  /** Returns a lower bound for the round-trip time in ms from the kernel's TCP statistics, or null if unknown. */
  const kernelDistance = async (connection: Connection, pingMs: number): Promise<number | null> => {
    const relay = relayOf(connection.remoteAddr)
    if (relay === null) return await kernelRoundTrip(connection)
    const toRelay = connections.to(relay)
    const toRelayMs = toRelay && (await kernelRoundTrip(toRelay))
    if (toRelayMs === null) return null
    // Estimate a lower bound for the direct round trip to a relayed peer. By the triangle inequality, it is our round
    // trip to the relay minus the relay's round trip to the peer, and the latter is at most `pingMs - toRelayMs`.
    const leastMs = toRelayMs - (pingMs - toRelayMs)
    return leastMs > NEAR_MS ? leastMs : null
  }

  const evaluate = async (peer: string, connection: Connection, pingMs: number): Promise<void> => {
    const byMesh = connection.direct ? null : meshMs(peer)
    const ms = byMesh ?? pingMs
    const proven = ms <= NEAR_MS ? ms : await kernelDistance(connection, pingMs)
    if (connections.to(peer) === null) return
    const rounds = proven === null ? (late.get(peer) ?? 0) + 1 : 0
    late.set(peer, rounds)
    const isLate = rounds >= (byMesh === null ? LATE_ROUNDS : LATE_ROUNDS_OF_MESH)
    note(peer, proven ?? (isLate ? ms : (far.get(peer) ?? 0)))
  }

  const measure = async (peer: string): Promise<void> => {
    const connection = connections.to(peer)
    if (connection !== null) await evaluate(peer, connection, await roundTrips.pingNow(connection))
  }

  // Recheck the peers' latency periodically. This adds no pings, because it uses the cached round-trip times.
  const stopPolling = pollEvery(ROUND_MS, () => {
    for (const peer of connections.peers()) {
      const connection = connections.to(peer)
      const ms = connection === null ? null : roundTrips.of(connection, performance.now())
      if (connection !== null && ms !== null) void evaluate(peer, connection, ms)
    }
  })

  return {
    opened: (peer) => {
      far.set(peer, null)
      report()
      void measure(peer)
    },
    closed: (peer) => {
      far.delete(peer)
      late.delete(peer)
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
const hasChanged = (before: number, now: number): boolean => Math.abs(now - before) > Math.max(before / 5, 10)
