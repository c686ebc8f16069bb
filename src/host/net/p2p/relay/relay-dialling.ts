/** Connects to peers that cannot be dialled (behind NAT, for example) through a member or a rendezvous server. */

import type { Connection, Stream } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { RelayTicket } from '../../mesh/nat-traversal/udp-relay-tickets.ts'
import { ipOf } from '../addresses/addresses.ts'
import { TARGET_CONNECTIONS } from '../connections/connection-limit.ts'
import { startAdaptivePolling } from '../dialling/adaptive-polling.ts'
import type { PeerStore, StoredPeer } from '../dialling/peer-store.ts'
import { type RelayNeighbours, relayCandidates } from './relay-candidates.ts'

const ROUND_INTERVAL_MS = 500
/** How long a direct dial gets before a relay is tried. A reachable peer is normally connected by then. */
const DIRECT_DIAL_GRACE_MS = 1_000
/**
 * How long a direct handshake in progress may take before a relay is tried. The wait is long, because handshakes are
 * slow on a busy machine and a relayed connection would add more load.
 */
const HANDSHAKE_GRACE_MS = 10_000
/**
 * When two machines lose their connection, the one with the larger node ID waits this much longer before it tries a
 * relay. Otherwise both would open a relayed connection at the same time.
 */
const LARGER_ID_DELAY_MS = 1_500
const BACKOFF_MIN_MS = 1_000
const BACKOFF_MAX_MS = 30_000
/** The delay between attempts to reach a peer through a relay, as a fraction of how long it has been unreachable. */
const BACKOFF_RATIO = 1 / 4
/**
 * The maximum backoff for relayed dials grows by this much per unreachable peer, which bounds the total request rate.
 * Long delays do little harm, because most unreachable peers are powered off and will dial us when they boot.
 */
const BACKOFF_PER_TARGET_MS = 5_000
/**
 * The longest delay between attempts to reach a peer through a relay, however many peers are unreachable. It bounds how
 * long machines stay disconnected after a network partition has ended.
 */
const BACKOFF_CEILING_MS = 5 * 60_000
/** How many relayed connections a node opens proactively. Without a limit, relay load would grow quadratically. */
export const TARGET_RELAYED_CONNECTIONS = 8
const CONCURRENT_DIALS_MAX = 8

export interface RelayDialling {
  stop(): void
}

interface RelayDiallingOptions extends RelayNeighbours {
  readonly self: string
  readonly peerStore: PeerStore
  readonly relay: Pick<Relay, 'connect' | 'hasRendezvous'>
  readonly isHandshakingWith: (ip: string) => boolean
}

export function startRelayDialling(options: RelayDiallingOptions): RelayDialling {
  const { self, connections, peerStore, relay, isBlocked, isHandshakingWith } = options
  const nextAttemptAt = new Map<string, number>()
  let activeDials = 0

  const connect = async (peer: string, absentSince: number): Promise<void> => {
    nextAttemptAt.set(peer, Number.POSITIVE_INFINITY)
    activeDials += 1
    // Try the members first. Null stands for a rendezvous server.
    for (const relayConnection of [...relayCandidates(peer, options), null]) {
      if (connections.has(peer)) break
      await relay.connect(peer, relayConnection).catch(() => undefined)
    }
    activeDials -= 1

    const now = performance.now()
    const absentCount = peerStore.all().filter((target) => !peerStore.isConnected(target)).length
    nextAttemptAt.set(peer, now + relayBackoffMs(now - absentSince, absentCount) * (0.75 + Math.random() / 2))
  }

  /** Whether the peer is still queued for its first direct connection attempt, as is common in a large cluster. */
  const awaitsFirstDial = ({ addresses, isDialling, failure }: StoredPeer): boolean =>
    addresses.size > 0 && !isDialling && failure === null

  const isHandshaking = ({ addresses }: StoredPeer): boolean =>
    [...addresses.values()].some(({ address }) => isHandshakingWith(ipOf(address) ?? ''))

  const isDue = (target: StoredPeer, now: number): target is StoredPeer & { readonly peer: string } => {
    const { peer, absentSince } = target
    if (peer === null || peerStore.isConnected(target) || isBlocked(peer) || awaitsFirstDial(target)) {
      return false
    }

    const delayMs = DIRECT_DIAL_GRACE_MS + (self < peer ? 0 : LARGER_ID_DELAY_MS)
    if (now - absentSince < delayMs || (nextAttemptAt.get(peer) ?? 0) > now) return false
    return now - absentSince >= HANDSHAKE_GRACE_MS || !isHandshaking(target)
  }

  const dialDuePeers = (): void => {
    const now = performance.now()
    const connected = connections.peers()
    for (const [peer, attemptAt] of nextAttemptAt) {
      if (attemptAt + BACKOFF_MAX_MS < now) nextAttemptAt.delete(peer)
    }
    if (connected.length === 0 && !relay.hasRendezvous) return

    const relayedCount = connected.filter((peer) => connections.directConnectionTo(peer) === null).length
    const freeSlots =
      Math.min(TARGET_RELAYED_CONNECTIONS - relayedCount, TARGET_CONNECTIONS - connected.length) - activeDials
    const dueTargets = peerStore.all().filter((target) => isDue(target, now))
    const requestedTargets = dueTargets.filter(({ requestedUntil }) => requestedUntil > now)
    const otherTargets = dueTargets
      .filter(({ requestedUntil }) => requestedUntil <= now)
      .slice(0, Math.max(freeSlots, 0))

    const peers = new Map(
      [...requestedTargets, ...otherTargets].map(({ peer, absentSince }) => [peer, absentSince]),
    )
    for (const [peer, absentSince] of [...peers].slice(0, Math.max(CONCURRENT_DIALS_MAX - activeDials, 0))) {
      void connect(peer as string, absentSince)
    }
  }

  const isAnyDisconnected = (): boolean =>
    peerStore
      .all()
      .some((target) => target.peer !== null && !peerStore.isConnected(target) && !awaitsFirstDial(target))

  return startAdaptivePolling(
    () => {
      dialDuePeers()
      return isAnyDisconnected()
    },
    ROUND_INTERVAL_MS,
    // The polling interval while all peers are connected. A longer one would delay the fallback to a relay.
    DIRECT_DIAL_GRACE_MS,
  )
}

export function relayBackoffMs(absenceMs: number, absentCount: number): number {
  const backoffMaxMs = Math.min(
    Math.max(BACKOFF_MAX_MS, absentCount * BACKOFF_PER_TARGET_MS),
    BACKOFF_CEILING_MS,
  )
  return Math.min(Math.max(absenceMs * BACKOFF_RATIO, BACKOFF_MIN_MS), backoffMaxMs)
}

/** A rendezvous server used as a relay. It is not a cluster member, but the machines keep connections to it. */
export interface RendezvousRelay {
  readonly isOpen: boolean
  reach(peer: string): Promise<Stream>
  relayTicket(peer: string): Promise<RelayTicket>
}

/** The relay service, which relay.ts implements. */
export interface Relay {
  /** Connects to a peer through the member at `relayConnection`, or through a rendezvous server if that is null. */
  connect(peer: string, relayConnection: Connection | null): Promise<void>
  useRendezvous(rendezvous: RendezvousRelay): void
  readonly hasRendezvous: boolean
  upgradeStream(stream: Stream, peer: string | null): Promise<void>
  /** Asks a relay for its round-trip time to the peer in milliseconds. Returns null if the time is unknown. */
  latencyFrom(peer: string, relayConnection: Connection): Promise<number | null>
  relayTicket(peer: string): Promise<RelayTicket | null>
  listen(listeners: readonly Multiaddr[]): Promise<void>
  problems(): readonly HostProblem[]
  stop(): void
}
