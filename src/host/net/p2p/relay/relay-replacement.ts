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

const ROUND_MS = 5_000
/**
 * The maximum delay between searches for a cluster member that can replace a rendezvous server as the relay to a peer.
 * It can be long, because a newly connected member triggers a search at once.
 */
const PAUSE_MAX_MS = 5 * 60_000
const COMPARE_MS = 30_000
/** How many relayed connections are checked for a better relay per round. Each check costs a few small requests. */
const COMPARED_MAX = 8

interface ReplaceRelaysOptions extends RelayNeighbours {
  readonly self: string
  readonly relay: Pick<Relay, 'connect' | 'latencyFrom'>
  readonly isOverTcp: (peer: string) => boolean
}

export function replaceRelays(options: ReplaceRelaysOptions): () => void {
  const { self, connections, relay, roundTripOf, isOverTcp } = options
  const ending = new AbortController()
  const comparisons = new Map<string, RelayComparison>()

  const switchTo = (peer: string, through: Connection): Promise<boolean> =>
    relay.connect(peer, through).then(
      () => true,
      () => false,
    )

  const relayTo = (peer: string): string | null => relayOf(connections.to(peer)?.remoteAddr)
  const relayed = (): string[] => connections.peers().filter((peer) => self < peer && relayTo(peer) !== null)

  const byMember = async (peer: string): Promise<void> => {
    for (const through of relayCandidates(peer, options)) {
      if ((await switchTo(peer, through)) || ending.signal.aborted) return
    }
  }

  const routeVia = async (through: Connection, peer: string): Promise<RelayRoute | null> => {
    const near = roundTripOf(through)
    const far = await relay.latencyFrom(peer, through)
    return near === null || far === null ? null : { relay: through.remotePeer.toString(), ms: near + far }
  }

  const compare = async (peer: string, current: string): Promise<void> => {
    const own = connections.direct(current)
    const others = relayCandidates(peer, options).filter((through) => through !== own)
    if (others.length === 0) return
    const routes = await Promise.all([own, ...others].map((through) => through && routeVia(through, peer)))
    const now = performance.now()
    const comparison = comparisons.get(peer) ?? new RelayComparison()
    comparisons.set(peer, comparison)
    const known = routes.filter((route) => route !== null)
    const ms = known.find((route) => route.relay === current)?.ms ?? null
    const next = comparison.next({ relay: current, ms }, known, isOverTcp(peer), now)
    const through = next === null ? null : connections.direct(next)
    if (through !== null) await switchTo(peer, through)
  }

  const compareSome = async (): Promise<void> => {
    const peers = relayed()
    for (const peer of comparisons.keys()) if (!peers.includes(peer)) comparisons.delete(peer)
    for (const peer of shuffled(peers).slice(0, COMPARED_MAX)) {
      const current = relayTo(peer)
      if (current !== null && current !== RENDEZVOUS) await compare(peer, current)
    }
  }

  const run = async (): Promise<void> => {
    let lastMembers = ''
    let pauseMs = ROUND_MS
    let askedAt = 0
    let comparedAt = 0
    for (;;) {
      await coalescedSleep(ROUND_MS, ending.signal)
      if (ending.signal.aborted) return
      const now = performance.now()
      const members = connections.peers().filter((peer) => connections.direct(peer) !== null)
      const isNew = members.toSorted().join() !== lastMembers
      if (members.length > 0 && (isNew || now - askedAt >= pauseMs)) {
        lastMembers = members.toSorted().join()
        pauseMs = isNew ? ROUND_MS : nextBackOffMs(pauseMs, PAUSE_MAX_MS)
        askedAt = now
        for (const peer of relayed()) if (relayTo(peer) === RENDEZVOUS) await byMember(peer)
      }
      if (now - comparedAt < COMPARE_MS) continue
      comparedAt = now
      await compareSome()
    }
  }

  run().catch(() => undefined)
  return () => ending.abort()
}
