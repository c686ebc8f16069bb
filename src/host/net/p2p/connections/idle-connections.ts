/**
 * Closes idle connections. Otherwise a rollout would leave every pair of machines connected, and a relay can carry only
 * a few hundred connections.
 */
import type { Connection } from '@libp2p/interface'
import { pollEvery } from '../../../base/shared-timer.ts'
import { shuffled } from '../../../base/shuffled.ts'
import { CONNECTION_REQUEST_TTL_MS, type PeerStore } from '../dialling/peer-store.ts'
import { TARGET_RELAYED_CONNECTIONS } from '../relay/relay-dialling.ts'
import { MESSAGE_PROTOCOL } from '../streams/messages.ts'
import { TARGET_CONNECTIONS } from './connection-limit.ts'
import { type Connections, closeGracefully } from './connections.ts'

const CHECK_INTERVAL_MS = 30_000
/**
 * Idle direct connections are closed only while a node has more than this many. A node dials new peers when it has
 * fewer than TARGET_CONNECTIONS, so the gap between the two limits prevents a cycle of closing and redialling.
 */
const DIRECT_CONNECTIONS_MAX = 2 * TARGET_CONNECTIONS
const RELAYED_CONNECTIONS_MAX = 2 * TARGET_RELAYED_CONNECTIONS

interface IdleConnectionsOptions {
  readonly self: string
  readonly connections: Pick<Connections, 'connectionTo' | 'peers'>
  readonly peerStore: Pick<PeerStore, 'all'>
  readonly leader: () => string | null
}

export function closeIdleConnections({
  self,
  connections,
  peerStore,
  leader,
}: IdleConnectionsOptions): () => void {
  const closeExcessConnections = (): void => {
    const openConnections = connections.peers().flatMap((peer) => connections.connectionTo(peer) ?? [])
    const direct = openConnections.filter(isDirect)
    const relayed = openConnections.filter((connection) => !isDirect(connection))
    if (direct.length <= DIRECT_CONNECTIONS_MAX && relayed.length <= RELAYED_CONNECTIONS_MAX) return

    const leaderId = leader()
    if (leaderId === self) return

    const now = performance.now()
    const requestedPeers = new Set(
      peerStore
        .all()
        .flatMap(({ peer, configuredAs, requestedUntil }) =>
          configuredAs !== null || requestedUntil > now ? [peer] : [],
        ),
    )

    const isClosable = (connection: Connection): boolean => {
      const peer = connection.remotePeer.toString()
      return peer !== leaderId && !requestedPeers.has(peer) && isIdle(connection)
    }

    for (const [group, limit] of [
      [direct, DIRECT_CONNECTIONS_MAX],
      [relayed, RELAYED_CONNECTIONS_MAX],
    ] as const) {
      for (const connection of shuffled(group.filter(isClosable)).slice(
        0,
        Math.max(group.length - limit, 0),
      )) {
        void closeGracefully(connection)
      }
    }
  }

  return pollEvery(CHECK_INTERVAL_MS, closeExcessConnections)
}

const isDirect = ({ direct }: Connection): boolean => direct

/**
 * Whether a connection is idle: it was not opened recently, and it has no streams (such as a tunnel or a download)
 * other than the always-open streams for cluster messages.
 */
const isIdle = ({ timeline, streams }: Connection): boolean =>
  Date.now() - timeline.open >= CONNECTION_REQUEST_TTL_MS &&
  streams.every(({ protocol }) => protocol === MESSAGE_PROTOCOL)
