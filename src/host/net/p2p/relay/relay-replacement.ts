/**
 * Moves relayed connections to better relays. Any member that reaches both ends is preferred to a rendezvous server.
 * better-relay.ts chooses between members.
 */
import type { Connection } from '@libp2p/interface'
import { nextBackOffMs } from '../../../../core/base/back-off.ts'
import { RENDEZVOUS } from '../../../../core/plan/orders.ts'
import { coalescedSleep } from '../../../base/shared-timer.ts'
import { shuffled } from '../../../base/shuffled.ts'
import { RelayComparison, type RelayRoute } from './better-relay.ts'
import { type RelayNeighbours, relayCandidates } from './relay-candidates.ts'
import type { Relay } from './relay-dialling.ts'
import { relayOf } from './relayed-connection.ts'

const ROUND_INTERVAL_MS = 5_000
/**
 * The maximum delay between searches for a cluster member that can replace a rendezvous server as the relay to a peer.
 * It can be long, because a newly connected member triggers a search at once.
 */
const SEARCH_BACKOFF_MAX_MS = 5 * 60_000
const COMPARE_INTERVAL_MS = 30_000
/** How many relayed connections are checked for a better relay per round. Each check costs a few small requests. */
const COMPARED_PEERS_MAX = 8

interface ReplaceRelaysOptions extends RelayNeighbours {
  readonly self: string
  readonly relay: Pick<Relay, 'connect' | 'latencyFrom'>
  readonly isOverTcp: (peer: string) => boolean
}

export function replaceRelays(options: ReplaceRelaysOptions): () => void {
  const { self, connections, relay, roundTripOf, isOverTcp } = options
  const stopping = new AbortController()
  const comparisons = new Map<string, RelayComparison>()

  const switchTo = (peer: string, relayConnection: Connection): Promise<boolean> =>
    relay.connect(peer, relayConnection).then(
      () => true,
      () => false,
    )

  const relayTo = (peer: string): string | null => relayOf(connections.to(peer)?.remoteAddr)
  const relayedPeers = (): string[] =>
    connections.peers().filter((peer) => self < peer && relayTo(peer) !== null)

  const switchToMemberRelay = async (peer: string): Promise<void> => {
    for (const relayConnection of relayCandidates(peer, options)) {
      if ((await switchTo(peer, relayConnection)) || stopping.signal.aborted) return
    }
  }

  const routeVia = async (relayConnection: Connection, peer: string): Promise<RelayRoute | null> => {
    const toRelayMs = roundTripOf(relayConnection)
    const toPeerMs = await relay.latencyFrom(peer, relayConnection)
    return toRelayMs === null || toPeerMs === null
      ? null
      : { relay: relayConnection.remotePeer.toString(), ms: toRelayMs + toPeerMs }
  }

  const compareRelays = async (peer: string, currentRelay: string): Promise<void> => {
    const currentConnection = connections.direct(currentRelay)
    const candidates = relayCandidates(peer, options).filter(
      (relayConnection) => relayConnection !== currentConnection,
    )
    if (candidates.length === 0) return

    const routes = await Promise.all(
      [currentConnection, ...candidates].map(
        (relayConnection) => relayConnection && routeVia(relayConnection, peer),
      ),
    )
    const now = performance.now()
    const comparison = comparisons.get(peer) ?? new RelayComparison()
    comparisons.set(peer, comparison)
    const measuredRoutes = routes.filter((route) => route !== null)
    const currentRttMs = measuredRoutes.find((route) => route.relay === currentRelay)?.ms ?? null
    const betterRelay = comparison.next(
      { relay: currentRelay, ms: currentRttMs },
      measuredRoutes,
      isOverTcp(peer),
      now,
    )

    const relayConnection = betterRelay === null ? null : connections.direct(betterRelay)
    if (relayConnection !== null) await switchTo(peer, relayConnection)
  }

  const compareSample = async (): Promise<void> => {
    const peers = relayedPeers()
    for (const peer of comparisons.keys()) if (!peers.includes(peer)) comparisons.delete(peer)
    for (const peer of shuffled(peers).slice(0, COMPARED_PEERS_MAX)) {
      const currentRelay = relayTo(peer)
      if (currentRelay !== null && currentRelay !== RENDEZVOUS) await compareRelays(peer, currentRelay)
    }
  }

  const run = async (): Promise<void> => {
    let lastMembers = ''
    let backoffMs = ROUND_INTERVAL_MS
    let searchedAt = 0
    let comparedAt = 0
    for (;;) {
      await coalescedSleep(ROUND_INTERVAL_MS, stopping.signal)
      if (stopping.signal.aborted) return

      const now = performance.now()
      const members = connections.peers().filter((peer) => connections.direct(peer) !== null)
      const haveMembersChanged = members.toSorted().join() !== lastMembers
      if (members.length > 0 && (haveMembersChanged || now - searchedAt >= backoffMs)) {
        lastMembers = members.toSorted().join()
        backoffMs = haveMembersChanged ? ROUND_INTERVAL_MS : nextBackOffMs(backoffMs, SEARCH_BACKOFF_MAX_MS)
        searchedAt = now
        for (const peer of relayedPeers()) if (relayTo(peer) === RENDEZVOUS) await switchToMemberRelay(peer)
      }

      if (now - comparedAt < COMPARE_INTERVAL_MS) continue
      comparedAt = now
      await compareSample()
    }
  }

  run().catch(() => undefined)
  return () => stopping.abort()
}
