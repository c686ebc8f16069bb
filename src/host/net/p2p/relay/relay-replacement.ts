/**
 * Moves relayed connections to better relays. Any member that reaches both ends is preferred to a rendezvous server.
 * better-relay.ts chooses between members.
 */
import type { Connection } from '@libp2p/interface'
import { nextBackOffMs } from '../../../../core/base/back-off.ts'
import { RENDEZVOUS } from '../../../../core/plan/specs.ts'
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

/** Starts looking for better relays, and returns the function that stops it. */
export function replaceRelays(options: ReplaceRelaysOptions): () => void {
  const stopping = new AbortController()
  new RelayReplacer(options, stopping.signal).run().catch(() => undefined)
  return () => stopping.abort()
}

class RelayReplacer {
  readonly #options: ReplaceRelaysOptions
  readonly #stopSignal: AbortSignal
  readonly #comparisons = new Map<string, RelayComparison>()

  constructor(options: ReplaceRelaysOptions, stopSignal: AbortSignal) {
    this.#options = options
    this.#stopSignal = stopSignal
  }

  async run(): Promise<void> {
    const { connections } = this.#options
    let previousMembersKey = ''
    let backoffMs = ROUND_INTERVAL_MS
    let searchedAt = 0
    let comparedAt = 0

    for (;;) {
      await coalescedSleep(ROUND_INTERVAL_MS, this.#stopSignal)
      if (this.#stopSignal.aborted) return

      const now = performance.now()
      const directMembers = connections
        .peers()
        .filter((peer) => connections.directConnectionTo(peer) !== null)
      const membersKey = directMembers.toSorted().join()
      const haveMembersChanged = membersKey !== previousMembersKey
      if (directMembers.length > 0 && (haveMembersChanged || now - searchedAt >= backoffMs)) {
        previousMembersKey = membersKey
        backoffMs = haveMembersChanged ? ROUND_INTERVAL_MS : nextBackOffMs(backoffMs, SEARCH_BACKOFF_MAX_MS)
        searchedAt = now
        for (const peer of this.#relayedPeers()) {
          if (this.#currentRelayOf(peer) === RENDEZVOUS) await this.#switchToMemberRelay(peer)
        }
      }

      if (now - comparedAt < COMPARE_INTERVAL_MS) continue
      comparedAt = now
      await this.#compareSample()
    }
  }

  #currentRelayOf(peer: string): string | null {
    return relayOf(this.#options.connections.connectionTo(peer)?.remoteAddr)
  }

  /** Lists the relayed peers for which this machine chooses the relay, because it has the smaller ID. */
  #relayedPeers(): string[] {
    const { self, connections } = this.#options
    return connections.peers().filter((peer) => self < peer && this.#currentRelayOf(peer) !== null)
  }

  #trySwitch(peer: string, relayConnection: Connection): Promise<boolean> {
    return this.#options.relay.connect(peer, relayConnection).then(
      () => true,
      () => false,
    )
  }

  async #switchToMemberRelay(peer: string): Promise<void> {
    for (const relayConnection of relayCandidates(peer, this.#options)) {
      if ((await this.#trySwitch(peer, relayConnection)) || this.#stopSignal.aborted) return
    }
  }

  async #compareSample(): Promise<void> {
    const peers = this.#relayedPeers()
    for (const peer of this.#comparisons.keys()) if (!peers.includes(peer)) this.#comparisons.delete(peer)

    for (const peer of shuffled(peers).slice(0, COMPARED_PEERS_MAX)) {
      const currentRelay = this.#currentRelayOf(peer)
      if (currentRelay !== null && currentRelay !== RENDEZVOUS) await this.#compareRelays(peer, currentRelay)
    }
  }

  /** Measures the routes to a peer through its current relay and the candidates, and switches if one is better. */
  async #compareRelays(peer: string, currentRelay: string): Promise<void> {
    const { connections, isOverTcp } = this.#options
    const currentConnection = connections.directConnectionTo(currentRelay)
    const candidates = relayCandidates(peer, this.#options).filter(
      (candidate) => candidate !== currentConnection,
    )
    if (candidates.length === 0) return

    const routes = await Promise.all(
      [currentConnection, ...candidates].map(
        (connection) => connection && this.#measureRoute(connection, peer),
      ),
    )
    const now = performance.now()
    const measuredRoutes = routes.filter((route) => route !== null)
    const currentRttMs = measuredRoutes.find((route) => route.relay === currentRelay)?.rttMs ?? null

    const comparison = this.#comparisons.get(peer) ?? new RelayComparison()
    this.#comparisons.set(peer, comparison)
    const betterRelay = comparison.chooseReplacement(
      { relay: currentRelay, ms: currentRttMs },
      measuredRoutes,
      isOverTcp(peer),
      now,
    )

    const relayConnection = betterRelay === null ? null : connections.directConnectionTo(betterRelay)
    if (relayConnection !== null) await this.#trySwitch(peer, relayConnection)
  }

  async #measureRoute(relayConnection: Connection, peer: string): Promise<RelayRoute | null> {
    const { relay, roundTripOf } = this.#options
    const toRelayMs = roundTripOf(relayConnection)
    const toPeerMs = await relay.latencyFrom(peer, relayConnection)
    if (toRelayMs === null || toPeerMs === null) return null
    return { relay: relayConnection.remotePeer.toString(), rttMs: toRelayMs + toPeerMs }
  }
}
