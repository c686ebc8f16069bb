/**
 * Limits a TLS server's unauthenticated connections. At the limit, a new connection replaces the oldest connection of
 * the network that has the most. A flood therefore displaces its own connections, and other clients can still connect.
 */
import type { Socket } from 'node:net'
import { MultiMap } from '../../base/multi-map.ts'

export class PendingHandshakes {
  readonly #maxConnections: number
  readonly #connections = new Map<string, { readonly socket: Socket; readonly network: string }>()
  readonly #byNetwork = new MultiMap<string>()

  constructor(maxConnections: number) {
    this.#maxConnections = maxConnections
  }

  countOf(network: string): number {
    return this.#byNetwork.get(network).size
  }

  add(socket: Socket, network: string): void {
    const endpoints = connectionKey(socket)
    this.#remove(endpoints)?.destroy()
    if (this.#connections.size >= this.#maxConnections) {
      const [oldest = ''] = this.#byNetwork.largest()
      this.#remove(oldest)?.destroy()
    }

    this.#connections.set(endpoints, { socket, network })
    this.#byNetwork.add(network, endpoints)
    socket.once('close', () => this.#connections.get(endpoints)?.socket === socket && this.#remove(endpoints))
  }

  /** Stops counting a connection. `tlsSocket` wraps the socket that was passed to `add`. */
  finish(tlsSocket: Socket): void {
    this.#remove(connectionKey(tlsSocket))
  }

  destroyAll(): void {
    for (const { socket } of this.#connections.values()) socket.destroy()
  }

  #remove(endpoints: string): Socket | undefined {
    const { socket, network = '' } = this.#connections.get(endpoints) ?? {}
    this.#connections.delete(endpoints)
    this.#byNetwork.delete(network, endpoints)
    return socket
  }
}

/** Identifies a TCP connection by its addresses and ports, so that a TLS socket can be matched to its raw socket. */
const connectionKey = ({ remoteAddress, remotePort, localAddress, localPort }: Socket): string =>
  `${remoteAddress} ${remotePort} ${localAddress} ${localPort}`
