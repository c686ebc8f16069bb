/**
 * Checks suspect connections: the mesh hears nothing, this machine's addresses changed, or another one was
 * dead. liveness.ts may take minutes. Any bytes answer the ping: on a slow line, the pong waits behind data.
 */
import type { Connection, MultiaddrConnection } from '@libp2p/interface'
import { shuffled } from '../../../base/shuffled.ts'
import { relayOf } from '../relay/relayed-connection.ts'
import type { Connections } from './connections.ts'
import { DEAD_MS } from './liveness.ts'

/** One dead connection is seldom alone. */
const OTHERS_MAX = 16
/** Longer, or an overloaded machine would close one, suspect the rest, and close those. */
const OTHERS_MS = 3 * DEAD_MS

export class ConnectionProbes {
  readonly #connections: Pick<Connections, 'to' | 'peers'>
  readonly #ping: (connection: Connection) => void
  readonly #asked = new Map<Connection, number>()

  constructor(connections: Pick<Connections, 'to' | 'peers'>, ping: (connection: Connection) => void) {
    this.#connections = connections
    this.#ping = ping
  }

  /** Also probes its relay. */
  probe(peer: string, now: number, patienceMs = DEAD_MS): void {
    const connection = this.#connections.to(peer)
    const relay = relayOf(connection?.remoteAddr)
    for (const each of [connection, relay === null ? null : this.#connections.to(relay)])
      if (each !== null) this.#ask(each, now + patienceMs)
  }

  probeSome(now: number): void {
    for (const peer of shuffled(this.#connections.peers()).slice(0, OTHERS_MAX))
      this.probe(peer, now, OTHERS_MS)
  }

  excuse(ms: number): void {
    for (const [connection, until] of this.#asked) this.#asked.set(connection, until + ms)
  }

  /** Each is returned once. */
  dead(now: number): Connection[] {
    const late = [...this.#asked].filter(([{ status }, until]) => status !== 'open' || now >= until)
    for (const [connection] of late) this.#asked.delete(connection)
    return late.flatMap(([connection]) => (connection.status === 'open' ? [connection] : []))
  }

  #ask(connection: Connection, until: number): void {
    const before = this.#asked.get(connection)
    this.#asked.set(connection, Math.min(before ?? until, until))
    if (before !== undefined) return
    onNextBytes(connection, () => this.#asked.delete(connection))
    this.#ping(connection)
  }
}

function onNextBytes(connection: Connection, listener: () => void): void {
  const { maConn } = connection as unknown as { readonly maConn: MultiaddrConnection }
  maConn.addEventListener('message', listener, { once: true })
}
