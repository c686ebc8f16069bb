/** Keeps one connection per peer, because libp2p keeps both connections when two machines dial each other at once. */
import type { Connection, Libp2p } from '@libp2p/interface'
import { RENDEZVOUS } from '../../../../core/plan/orders.ts'
import { asError } from '../../../base/as-error.ts'
import { relayOf } from '../relay/relayed-connection.ts'
import { DEAD_MS } from './liveness.ts'

const SIMULTANEOUS_MS = 3_000
/**
 * If two machines have duplicate connections, the machine with the smaller ID closes the extra one after this delay.
 * The delay lets messages in flight arrive.
 */
const CLOSE_AFTER_MS = 500
/**
 * Of two machines with duplicate connections, the one with the smaller node ID normally closes the extra connection. If
 * it has not done so after this delay, the other machine does.
 */
const CLOSE_BACKUP_MS = 3_000
/**
 * The timeout for pinging a peer's existing connection after the peer has reconnected through a relay, which suggests
 * that the existing connection is dead. We keep replying on the existing connection until the ping fails, so this
 * timeout must be shorter than the peer's timeout for our replies ({@link DEAD_MS}).
 */
export const SUSPECT_MS = DEAD_MS / 2
const CLOSE_SUSPECT_MS = DEAD_MS + 2_000

export interface Connections {
  /** Returns the preferred connection to a peer. Both sides choose the same one. */
  to(peer: string): Connection | null
  has(peer: string): boolean
  /** Returns the connection to a peer, or null if there is none or it is relayed. */
  direct(peer: string): Connection | null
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
  const open = new Map<string, Connection[]>()
  const timers = new Set<NodeJS.Timeout>()

  node.addEventListener('connection:open', ({ detail: connection }) => {
    const peer = connection.remotePeer.toString()
    const known = open.get(peer) ?? []
    open.set(peer, [...known, connection])
    if (known.length === 0) {
      for (const watcher of watchers) watcher.opened?.(peer, connection)
      return
    }
    const isDetour = known.every((other) => relayCost(other) < relayCost(connection))
    if (isDetour) for (const watcher of watchers) watcher.suspected?.(peer)
    closeSpareSoon(peer, isDetour ? CLOSE_SUSPECT_MS : self < peer ? CLOSE_AFTER_MS : CLOSE_BACKUP_MS)
  })
  node.addEventListener('connection:close', ({ detail: connection }) => {
    const peer = connection.remotePeer.toString()
    const rest = (open.get(peer) ?? []).filter((other) => other !== connection)
    if (rest.length > 0) {
      open.set(peer, rest)
    } else if (open.delete(peer)) {
      for (const watcher of watchers) watcher.closed?.(peer)
    }
  })

  const closeSpareSoon = (peer: string, afterMs: number): void => {
    const timer = setTimeout(() => {
      timers.delete(timer)
      const all = open.get(peer) ?? []
      const kept = preferredConnection(self, peer, all)
      for (const connection of all) if (connection !== kept) void closeGracefully(connection)
    }, afterMs)
    timers.add(timer)
  }

  return {
    to: (peer) => preferredConnection(self, peer, open.get(peer) ?? []),
    has: (peer) => open.has(peer),
    direct: (peer) => {
      const connection = preferredConnection(self, peer, open.get(peer) ?? [])
      return connection?.direct === true ? connection : null
    },
    peers: () => [...open.keys()],
    abort: (peer, reason) => {
      for (const connection of open.get(peer) ?? []) connection.abort(reason)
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
  const all = connections.filter((connection) => connection.status === 'open')
  // Skip the sorting if there is only one connection or none, because this function runs for every message sent.
  if (all.length < 2) return all[0] ?? null
  const best = Math.min(...all.map(relayCost))
  const usable = all
    .filter((connection) => relayCost(connection) === best)
    .sort((a, b) => b.timeline.open - a.timeline.open)
  const newest = usable[0]
  if (newest === undefined) return null
  const smaller = self < peer ? 'outbound' : 'inbound'
  const together = usable.filter(
    (connection) => newest.timeline.open - connection.timeline.open < SIMULTANEOUS_MS,
  )
  return together.find((connection) => connection.direction === smaller) ?? newest
}

const relayCost = ({
  direct,
  remoteAddr,
}: Pick<Connection, 'direct'> & Partial<Pick<Connection, 'remoteAddr'>>): number =>
  direct ? 0 : relayOf(remoteAddr) === RENDEZVOUS ? 2 : 1
