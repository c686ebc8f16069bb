/**
 * Closes idle connections. Otherwise a rollout would leave every pair of machines connected, and a relay can carry only
 * a few hundred connections.
 */
import type { Connection } from '@libp2p/interface'
import { pollEvery } from '../../../base/shared-timer.ts'
import { shuffled } from '../../../base/shuffled.ts'
import { type PeerStore, WANTED_MS } from '../dialling/peer-store.ts'
import { RELAYED_KEPT } from '../relay/relay-dialling.ts'
import { MESSAGE_PROTOCOLS } from '../streams/messages.ts'
import { CONNECTIONS_KEPT } from './connection-limit.ts'
import { type Connections, closeGracefully } from './connections.ts'

const ROUND_MS = 30_000
/**
 * Idle direct connections are closed only while a node has more than this many. A node dials new peers when it has
 * fewer than CONNECTIONS_KEPT, so the gap between the two limits prevents a cycle of closing and redialling.
 */
const DIRECT_MAX = 2 * CONNECTIONS_KEPT
const RELAYED_MAX = 2 * RELAYED_KEPT

interface IdleConnectionsOptions {
  readonly self: string
  readonly connections: Pick<Connections, 'to' | 'peers'>
  readonly targets: Pick<PeerStore, 'all'>
  readonly leader: () => string | null
}

export function closeIdleConnections({
  self,
  connections,
  targets,
  leader,
}: IdleConnectionsOptions): () => void {
  const round = (): void => {
    const all = connections.peers().flatMap((peer) => connections.to(peer) ?? [])
    const direct = all.filter(isDirect)
    const relayed = all.filter((connection) => !isDirect(connection))
    if (direct.length <= DIRECT_MAX && relayed.length <= RELAYED_MAX) return
    const leading = leader()
    if (leading === self) return
    const now = performance.now()
    const wanted = new Set(
      targets
        .all()
        .flatMap(({ peer, written, wantedUntil }) => (written !== null || wantedUntil > now ? [peer] : [])),
    )

    const isSpare = (connection: Connection): boolean => {
      const peer = connection.remotePeer.toString()
      return peer !== leading && !wanted.has(peer) && isIdle(connection)
    }

    for (const [some, most] of [
      [direct, DIRECT_MAX],
      [relayed, RELAYED_MAX],
    ] as const) {
      for (const connection of shuffled(some.filter(isSpare)).slice(0, Math.max(some.length - most, 0))) {
        void closeGracefully(connection)
      }
    }
  }

  return pollEvery(ROUND_MS, round)
}

const isDirect = ({ direct }: Connection): boolean => direct

/**
 * Whether a connection is idle: it was not opened recently, and it has no streams (such as a tunnel or a download)
 * other than the always-open streams for cluster messages.
 */
const isIdle = ({ timeline, streams }: Connection): boolean =>
  Date.now() - timeline.open >= WANTED_MS &&
  streams.every(({ protocol }) => MESSAGE_PROTOCOLS.includes(protocol))
