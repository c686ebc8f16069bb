/**
 * Tells the core which connected peers are far away.
 *
 * A late pong proves nothing: a busy daemon may stall for a second. The kernel's TCP round trip must agree
 * (through a relay it knows one half), or a direct mesh path be slow, or pongs be late for minutes.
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
/** With late answers only. */
const LATE_ROUNDS = 20
/** The mesh measures between kernels, several times. */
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
  readonly roundTrips: Pick<RoundTrips<Connection>, 'of' | 'look'>
  meshMs(peer: string): number | null
  tell(far: readonly FarPeer[]): void
}

export function watchFarPeers({ connections, roundTrips, meshMs, tell }: FarPeersOptions): FarPeers {
  const far = new Map<string, number | null>()
  /** Rounds that the kernel did not explain. */
  const late = new Map<string, number>()
  let told = '[]'
  let isStopped = false

  const report = (): void => {
    const list = [...far].map(([id, ms]) => ({ id: nodeId(id), ms }))
    const text = JSON.stringify(list)
    if (text === told || isStopped) return
    told = text
    tell(list)
  }
  const note = (peer: string, ms: number): void => {
    const before = far.get(peer) ?? null
    if (ms <= NEAR_MS) far.delete(peer)
    else if (before === null || isOther(before, ms)) far.set(peer, Math.round(ms))
    report()
  }

  /** At least how far, in milliseconds, or null. */
  const kernelDistance = async (connection: Connection, pingMs: number): Promise<number | null> => {
    const relay = relayOf(connection.remoteAddr)
    if (relay === null) return await kernelRoundTrip(connection)
    const toRelay = connections.to(relay)
    const toRelayMs = toRelay && (await kernelRoundTrip(toRelay))
    if (toRelayMs === null) return null
    // The rest is at most the relay's round trip to the peer, so the ends are at least the difference apart.
    const leastMs = toRelayMs - (pingMs - toRelayMs)
    return leastMs > NEAR_MS ? leastMs : null
  }

  const judge = async (peer: string, connection: Connection, pingMs: number): Promise<void> => {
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
    if (connection !== null) await judge(peer, connection, await roundTrips.look(connection))
  }

  // The mesh measures these anyway.
  const endLooks = pollEvery(ROUND_MS, () => {
    for (const peer of connections.peers()) {
      const connection = connections.to(peer)
      const ms = connection === null ? null : roundTrips.of(connection, performance.now())
      if (connection !== null && ms !== null) void judge(peer, connection, ms)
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
      endLooks()
    },
  }
}

async function kernelRoundTrip({ direct, remoteAddr }: Connection): Promise<number | null> {
  const [ip, port] = [ipOf(remoteAddr), portOf(remoteAddr)]
  return direct && ip !== null && port !== null
    ? ((await kernelRoundTrips()).get(`${ip}:${port}`) ?? null)
    : null
}

/** Less is jitter. */
const isOther = (before: number, now: number): boolean => Math.abs(now - before) > Math.max(before / 5, 10)
