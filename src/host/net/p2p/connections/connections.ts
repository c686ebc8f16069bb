/** Keeps one connection per peer, because libp2p keeps both connections when two machines dial each other at once. */
import type { Connection, Libp2p } from '@libp2p/interface'
import { RENDEZVOUS } from '../../../../core/plan/specs.ts'
import { asError } from '../../../base/as-error.ts'
import { relayOf } from '../relay/relayed-connection.ts'
import { ACK_TIMEOUT_MS } from './liveness.ts'

const SIMULTANEOUS_DIAL_WINDOW_MS = 3_000
/**
 * If two machines have duplicate connections, the machine with the smaller ID closes the extra one after this delay.
 * The delay lets messages in flight arrive.
 */
const CLOSE_AFTER_MS = 500
/**
 * Of two machines with duplicate connections, the one with the smaller node ID normally closes the extra connection. If
 * it has not done so after this delay, the other machine does.
 */
const CLOSE_FALLBACK_AFTER_MS = 3_000
/**
 * The timeout for pinging a peer's existing connection after the peer has reconnected through a relay, which suggests
 * that the existing connection is dead. We keep replying on the existing connection until the ping fails, so this
 * timeout must be shorter than the peer's timeout for our replies ({@link ACK_TIMEOUT_MS}).
 */
export const SUSPECT_PROBE_TIMEOUT_MS = ACK_TIMEOUT_MS / 2
const CLOSE_SUSPECT_AFTER_MS = ACK_TIMEOUT_MS + 2_000

export interface Connections {
  /** Returns the preferred connection to a peer. Both sides choose the same one. */
  connectionTo(peer: string): Connection | null
  has(peer: string): boolean
  /** Returns the connection to a peer, or null if there is none or it is relayed. */
  directConnectionTo(peer: string): Connection | null
  peers(): string[]
  abort(peer: string, reason: Error): void
  watch(watcher: ConnectionWatcher): void
  stop(): void
}

interface ConnectionWatcher {
  opened?(peer: string, connection: Connection): void
  closed?(peer: string): void
  /** Called when a connected peer reconnects by a worse route, such as a relay. Its old connection may be dead. */
  suspected?(peer: string): void
}

export function watchConnections(node: Libp2p): Connections {
  const self = node.peerId.toString()
  const watchers: ConnectionWatcher[] = []
  const connectionsByPeer = new Map<string, Connection[]>()
  const timers = new Set<NodeJS.Timeout>()

  node.addEventListener('connection:open', ({ detail: connection }) => {
    const peer = connection.remotePeer.toString()
    const existing = connectionsByPeer.get(peer) ?? []
    connectionsByPeer.set(peer, [...existing, connection])
    if (existing.length === 0) {
      for (const watcher of watchers) watcher.opened?.(peer, connection)
      return
    }

    const isWorseRoute = existing.every((other) => relayCost(other) < relayCost(connection))
    if (isWorseRoute) {
      for (const watcher of watchers) watcher.suspected?.(peer)
      scheduleDuplicateCleanup(peer, CLOSE_SUSPECT_AFTER_MS)
    } else {
      scheduleDuplicateCleanup(peer, self < peer ? CLOSE_AFTER_MS : CLOSE_FALLBACK_AFTER_MS)
    }
  })

  node.addEventListener('connection:close', ({ detail: connection }) => {
    const peer = connection.remotePeer.toString()
    const remaining = (connectionsByPeer.get(peer) ?? []).filter((other) => other !== connection)
    if (remaining.length > 0) {
      connectionsByPeer.set(peer, remaining)
    } else if (connectionsByPeer.delete(peer)) {
      for (const watcher of watchers) watcher.closed?.(peer)
    }
  })

  const scheduleDuplicateCleanup = (peer: string, delayMs: number): void => {
    const timer = setTimeout(() => {
      timers.delete(timer)
      const openConnections = connectionsByPeer.get(peer) ?? []
      const preferred = preferredConnection(self, peer, openConnections)
      for (const connection of openConnections) if (connection !== preferred) void closeGracefully(connection)
    }, delayMs)
    timers.add(timer)
  }

  return {
    connectionTo: (peer) => preferredConnection(self, peer, connectionsByPeer.get(peer) ?? []),
    has: (peer) => connectionsByPeer.has(peer),
    directConnectionTo: (peer) => {
      const connection = preferredConnection(self, peer, connectionsByPeer.get(peer) ?? [])
      return connection?.direct === true ? connection : null
    },
    peers: () => [...connectionsByPeer.keys()],
    abort: (peer, reason) => {
      for (const connection of connectionsByPeer.get(peer) ?? []) connection.abort(reason)
    },
    watch: (watcher) => void watchers.push(watcher),
    stop: () => {
      for (const timer of timers) clearTimeout(timer)
    },
  }
}

export async function closeGracefully(connection: Connection): Promise<void> {
  try {
    await connection.close()
  } catch (error) {
    connection.abort(asError(error))
  }
}

/**
 * Picks the connection to use for a peer. Direct is best, then relayed by a member, then relayed by a rendezvous
 * server. Ties go to the newest, because nodes redial only to improve a connection. If both sides dialled at once, the
 * connection from the machine with the smaller ID wins.
 */
export function preferredConnection<
  C extends Pick<Connection, 'status' | 'direction' | 'timeline' | 'direct'> &
    Partial<Pick<Connection, 'remoteAddr'>>,
>(self: string, peer: string, connections: readonly C[]): C | null {
  const openConnections = connections.filter((connection) => connection.status === 'open')
  // Skip the sorting if there is only one connection or none, because this function runs for every message sent.
  if (openConnections.length < 2) return openConnections[0] ?? null

  const lowestCost = Math.min(...openConnections.map(relayCost))
  const cheapest = openConnections
    .filter((connection) => relayCost(connection) === lowestCost)
    .sort((a, b) => b.timeline.open - a.timeline.open)
  const newest = cheapest[0]
  if (newest === undefined) return null

  const smallerIdDirection = self < peer ? 'outbound' : 'inbound'
  const simultaneous = cheapest.filter(
    (connection) => newest.timeline.open - connection.timeline.open < SIMULTANEOUS_DIAL_WINDOW_MS,
  )
  return simultaneous.find((connection) => connection.direction === smallerIdDirection) ?? newest
}

/** Ranks a connection's route: 0 if direct, 1 if relayed by a member, and 2 if relayed by a rendezvous server. */
function relayCost({
  direct,
  remoteAddr,
}: Pick<Connection, 'direct'> & Partial<Pick<Connection, 'remoteAddr'>>): number {
  if (direct) return 0
  return relayOf(remoteAddr) === RENDEZVOUS ? 2 : 1
}
