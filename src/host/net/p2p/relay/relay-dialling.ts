/** Connects peers by relay if dialling fails, as between two routers: through a member, else a rendezvous. */
import { ipOf } from '../addresses/addresses.ts'
import { CONNECTIONS_KEPT } from '../connections/connection-limit.ts'
import { startAdaptivePolling } from '../dialling/adaptive-polling.ts'
import type { PeerStore, StoredPeer } from '../dialling/peer-store.ts'
import type { Relay } from './relay.ts'
import { type RelayNeighbours, relayCandidates } from './relay-candidates.ts'

const ROUND_MS = 500
/** By then a reachable peer is connected. */
const HEAD_START_MS = 1_000
/** A handshake takes seconds on a busy machine, and a relay would add three more. */
const GREETING_MS = 10_000
/** Or both would ask when they lose each other. */
const LARGER_ID_WAITS_MS = 1_500
const PAUSE_MIN_MS = 1_000
const PAUSE_MAX_MS = 30_000
/** Of the absence. */
const PAUSE_SHARE = 1 / 4
/**
 * Most of many are off, and one that starts looks for the others. With 50 away, relays are asked less than
 * once a second in total.
 */
const PAUSE_PER_TARGET_MS = 5_000
/** After a network split, both sides still run. */
const PAUSE_OF_MANY_MAX_MS = 5 * 60_000
/** Kept unasked. In a large cluster, the relay would carry the square of the machines. */
export const RELAYED_KEPT = 8
const AT_ONCE = 8

export interface RelayDialling {
  stop(): void
}

interface RelayDiallingOptions extends RelayNeighbours {
  readonly self: string
  readonly targets: PeerStore
  readonly relay: Pick<Relay, 'connect' | 'hasRendezvous'>
  readonly isGreeting: (ip: string) => boolean
}

export function startRelayDialling(options: RelayDiallingOptions): RelayDialling {
  const { self, connections, targets, relay, isBlocked, isGreeting } = options
  const nextAt = new Map<string, number>()
  let busy = 0

  const connect = async (peer: string, absentSince: number): Promise<void> => {
    nextAt.set(peer, Number.POSITIVE_INFINITY)
    busy += 1
    for (const through of [...relayCandidates(peer, options), null]) {
      if (connections.has(peer)) break
      await relay.connect(peer, through).catch(() => undefined)
    }
    busy -= 1
    const now = performance.now()
    const absent = targets.all().filter((target) => !targets.isConnected(target)).length
    nextAt.set(peer, now + pauseMs(now - absentSince, absent) * (0.75 + Math.random() / 2))
  }

  /** A newcomer to a large cluster needs time to dial everyone. */
  const waitsForItsDial = ({ addresses, dialling, failure }: StoredPeer): boolean =>
    addresses.size > 0 && !dialling && failure === null

  const isArriving = ({ addresses }: StoredPeer): boolean =>
    [...addresses.values()].some(({ address }) => isGreeting(ipOf(address) ?? ''))

  const isDue = (target: StoredPeer, now: number): target is StoredPeer & { readonly peer: string } => {
    const { peer, absentSince } = target
    if (peer === null || targets.isConnected(target) || isBlocked(peer) || waitsForItsDial(target))
      return false
    const patience = HEAD_START_MS + (self < peer ? 0 : LARGER_ID_WAITS_MS)
    if (now - absentSince < patience || (nextAt.get(peer) ?? 0) > now) return false
    return now - absentSince >= GREETING_MS || !isArriving(target)
  }

  const round = (): void => {
    const now = performance.now()
    const connected = connections.peers()
    for (const [peer, at] of nextAt) if (at + PAUSE_MAX_MS < now) nextAt.delete(peer)
    if (connected.length === 0 && !relay.hasRendezvous) return
    const relayed = connected.filter((peer) => connections.direct(peer) === null).length
    const room = Math.min(RELAYED_KEPT - relayed, CONNECTIONS_KEPT - connected.length) - busy
    const due = targets.all().filter((target) => isDue(target, now))
    const wanted = due.filter(({ wantedUntil }) => wantedUntil > now)
    const others = due.filter(({ wantedUntil }) => wantedUntil <= now).slice(0, Math.max(room, 0))
    const peers = new Map([...wanted, ...others].map(({ peer, absentSince }) => [peer, absentSince]))
    for (const [peer, absentSince] of [...peers].slice(0, Math.max(AT_ONCE - busy, 0)))
      void connect(peer as string, absentSince)
  }

  const isAnyAway = (): boolean =>
    targets.all().some((target) => target.peer !== null && !targets.isConnected(target))
  return startAdaptivePolling(
    () => {
      round()
      return isAnyAway()
    },
    ROUND_MS,
    // To notice in time who leaves.
    HEAD_START_MS,
  )
}

export function pauseMs(absenceMs: number, absent: number): number {
  const longest = Math.min(Math.max(PAUSE_MAX_MS, absent * PAUSE_PER_TARGET_MS), PAUSE_OF_MANY_MAX_MS)
  return Math.min(Math.max(absenceMs * PAUSE_SHARE, PAUSE_MIN_MS), longest)
}
