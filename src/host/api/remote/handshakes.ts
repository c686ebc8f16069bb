/**
 * Limits a TLS server's unauthenticated connections. At the limit, a new connection replaces the oldest connection of
 * the network that has the most. A flood therefore displaces its own connections, and other clients can still connect.
 */
import type { Socket } from 'node:net'
import { MultiMap } from '../../base/multi-map.ts'

export class Handshakes {
  readonly #max: number
  readonly #all = new Map<string, { readonly socket: Socket; readonly network: string }>()
  readonly #byNetwork = new MultiMap<string>()

  constructor(max: number) {
    this.#max = max
  }

  countOf(network: string): number {
    return this.#byNetwork.get(network).size
  }

  add(socket: Socket, network: string): void {
    const endpoints = endpointsOf(socket)
    this.#remove(endpoints)?.destroy()
    if (this.#all.size >= this.#max) {
      const [oldest = ''] = this.#byNetwork.largest()
      this.#remove(oldest)?.destroy()
    }
    this.#all.set(endpoints, { socket, network })
    this.#byNetwork.add(network, endpoints)
    socket.once('close', () => this.#all.get(endpoints)?.socket === socket && this.#remove(endpoints))
  }

  /** Stops counting a connection. `secured` is the TLS socket that wraps the socket passed to `add`. */
  finish(secured: Socket): void {
    this.#remove(endpointsOf(secured))
  }

  destroyAll(): void {
    for (const { socket } of this.#all.values()) socket.destroy()
  }

  #remove(endpoints: string): Socket | undefined {
    const { socket, network = '' } = this.#all.get(endpoints) ?? {}
    this.#all.delete(endpoints)
    this.#byNetwork.delete(network, endpoints)
    return socket
  }
}

/** Identifies a TCP connection by its addresses and ports, so that a TLS socket can be matched to its raw socket. */
const endpointsOf = ({ remoteAddress, remotePort, localAddress, localPort }: Socket): string =>
  `${remoteAddress} ${remotePort} ${localAddress} ${localPort}`
