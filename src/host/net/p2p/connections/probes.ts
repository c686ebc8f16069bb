/**
 * Pings connections that may be dead, because the keepalives of liveness.ts can take minutes. Probes are triggered by
 * unanswered mesh traffic, an address change or another dead connection. Any received bytes count as a reply, because
 * on a slow link the pong queues behind other data.
 */
import type { Connection, MultiaddrConnection } from '@libp2p/interface'
import { shuffled } from '../../../base/shuffled.ts'
import { relayOf } from '../relay/relayed-connection.ts'
import type { Connections } from './connections.ts'
import { ACK_TIMEOUT_MS } from './liveness.ts'

/** How many other connections are probed when one is found dead, since failures often share a cause. */
const SAMPLE_PROBES_MAX = 16
/**
 * When one connection dies, some of the others are pinged with this timeout. It is long, because pings are slow on an
 * overloaded machine, and each false timeout would close a healthy connection and trigger more pings.
 */
const SAMPLE_PROBE_TIMEOUT_MS = 3 * ACK_TIMEOUT_MS

export class ConnectionProbes {
  readonly #connections: Pick<Connections, 'connectionTo' | 'peers'>
  readonly #ping: (connection: Connection) => void
  readonly #deadlines = new Map<Connection, number>()

  constructor(
    connections: Pick<Connections, 'connectionTo' | 'peers'>,
    ping: (connection: Connection) => void,
  ) {
    this.#connections = connections
    this.#ping = ping
  }

  /** Pings a peer to check that its connection is alive. If the connection is relayed, also pings the relay. */
  probe(peer: string, now: number, timeoutMs = ACK_TIMEOUT_MS): void {
    const connection = this.#connections.connectionTo(peer)
    const relay = relayOf(connection?.remoteAddr)
    for (const target of [connection, relay === null ? null : this.#connections.connectionTo(relay)]) {
      if (target !== null) this.#startProbe(target, now + timeoutMs)
    }
  }

  probeSample(now: number): void {
    for (const peer of shuffled(this.#connections.peers()).slice(0, SAMPLE_PROBES_MAX)) {
      this.probe(peer, now, SAMPLE_PROBE_TIMEOUT_MS)
    }
  }

  extendDeadlines(extensionMs: number): void {
    for (const [connection, deadline] of this.#deadlines) {
      this.#deadlines.set(connection, deadline + extensionMs)
    }
  }

  /** Returns the connections whose probe has timed out since the last call. */
  takeDeadConnections(now: number): Connection[] {
    const finished = [...this.#deadlines].filter(
      ([{ status }, deadline]) => status !== 'open' || now >= deadline,
    )
    for (const [connection] of finished) this.#deadlines.delete(connection)
    return finished.flatMap(([connection]) => (connection.status === 'open' ? [connection] : []))
  }

  #startProbe(connection: Connection, deadline: number): void {
    const existingDeadline = this.#deadlines.get(connection)
    this.#deadlines.set(connection, Math.min(existingDeadline ?? deadline, deadline))
    if (existingDeadline !== undefined) return

    onNextBytes(connection, () => this.#deadlines.delete(connection))
    this.#ping(connection)
  }
}

function onNextBytes(connection: Connection, listener: () => void): void {
  const { maConn } = connection as unknown as { readonly maConn: MultiaddrConnection }
  maConn.addEventListener('message', listener, { once: true })
}
