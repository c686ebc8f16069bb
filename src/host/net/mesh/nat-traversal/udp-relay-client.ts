/**
 * Implements the client of the UDP relay (udp-relay.ts), similar to a TURN client. It avoids TCP over TCP when the
 * machine that relays the tunnel is also reachable by UDP. The two clients ping each other through the relay. If the
 * pings fail, datagrams use the TCP stream until UDP is retried.
 */
import { createSocket, type Socket } from 'node:dgram'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { backOffMs } from '../../../../core/base/back-off.ts'
import { errorCode } from '../../../../core/base/error-text.ts'
import { coalescedSleep } from '../../../base/shared-timer.ts'
import {
  RECEIVED_BYTES,
  UDP_MISSED_MAX,
  UDP_PING_MS,
  UDP_RELAY_MS,
  UDP_RETRY_MAX_MS,
  UDP_RETRY_MIN_MS,
  UDP_STABLE_MS,
  UDP_TRIES,
} from '../mesh-timing.ts'
import { isWireguardMessage } from './tunnel-frames.ts'
import { UDP_QUIET_MS } from './udp-relay.ts'
import { pingKind, pingWith, pongTo, ticketIn } from './udp-relay-pings.ts'
import type { RelayTicket } from './udp-relay-tickets.ts'

interface UdpRelayClientPorts {
  /**
   * Asks the machine that relays our connection to the peer for a credential to relay UDP traffic too. Returns null if
   * the connection is direct. Throws if the relaying machine does not support UDP.
   */
  ticket(): Promise<RelayTicket | null>
  /** Called when an attempt to use the UDP relay starts, so that the peer can be told to start pinging too. */
  onTry(): void
  onChange(): void
  onDatagram(datagram: Uint8Array): void
  count(counter: string): void
}

export class UdpRelayClient {
  readonly #ports: UdpRelayClientPorts
  readonly #ending = new AbortController()
  #waking = new AbortController()
  /** The UDP socket to the relay server. It is null unless the peer answers the pings sent through that relay. */
  #socket: Socket | null = null
  #isUsed = false

  constructor(ports: UdpRelayClientPorts) {
    this.#ports = ports
    void this.#run()
  }

  get isOpen(): boolean {
    return this.#socket !== null
  }

  send(datagram: Uint8Array): void {
    this.#isUsed = true
    this.#socket?.send(datagram)
  }

  /**
   * Retries the UDP relay without waiting for the backoff. Called when the peer has started pinging through the relay.
   */
  wake(): void {
    this.#waking.abort()
  }

  close(): void {
    this.#ending.abort()
    this.#waking.abort()
  }

  async #run(): Promise<void> {
    for (let failures = 0; !this.#ending.signal.aborted; failures += 1) {
      const openMs = await this.#try().catch(() => 0)
      // `openMs` is null if the peer is not connected through a relay server, so there is none to send UDP through.
      // Check again later, because the peer may reconnect through a relay server.
      if (openMs === null) await coalescedSleep(UDP_RELAY_MS, this.#ending.signal)
      if (openMs === null || openMs > UDP_STABLE_MS) failures = 0
      await this.#sleep(UDP_RETRY_MIN_MS, this.#ending.signal)
      this.#waking = new AbortController()
      const more = backOffMs(failures + 1, UDP_RETRY_MIN_MS, UDP_RETRY_MAX_MS) - UDP_RETRY_MIN_MS
      if (!this.#ending.signal.aborted) await this.#sleep(more, this.#waking.signal)
    }
  }

  async #sleep(ms: number, signal: AbortSignal): Promise<void> {
    await sleep(ms, null, { signal }).catch(() => undefined)
  }

  /** Uses the UDP relay until it fails. Returns how many milliseconds it worked, or null if there is no relay. */
  async #try(): Promise<number | null> {
    const relay = await this.#ports.ticket()
    if (relay === null) return null
    if (this.#ending.signal.aborted) return 0
    const socket = await connectToRelay(relay)
    try {
      return await this.#use(socket, relay)
    } finally {
      this.#socket = null
      socket.close()
    }
  }

  async #use(socket: Socket, relay: RelayTicket): Promise<number> {
    const { signal } = this.#ending
    const ticket = ticketIn(pingWith(relay.ticket))
    const seen = { openedAt: null as number | null, missed: 0 }
    socket.on('message', (datagram) => {
      if (signal.aborted) return
      if (isWireguardMessage(datagram)) return this.#ports.onDatagram(datagram)
      const kind = pingKind(datagram)
      if (kind === 'ping') socket.send(pongTo(datagram))
      if (kind !== 'pong' || ticketIn(datagram) !== ticket) return
      seen.missed = 0
      if (seen.openedAt !== null) return
      seen.openedAt = performance.now()
      this.#socket = socket
      this.#ports.onChange()
    })
    // Stop using the UDP relay after a socket error, which usually means that the relay or the network is down.
    socket.on('error', (error) => {
      this.#ports.count('mesh.lane.unsent')
      // EMSGSIZE only reports a smaller path MTU. The kernel fragments subsequent datagrams.
      if (errorCode(error) === 'EMSGSIZE') return
      seen.missed = Number.POSITIVE_INFINITY
    })
    this.#ports.onTry()
    let pingedAt = Number.NEGATIVE_INFINITY
    while (seen.missed < (seen.openedAt === null ? UDP_TRIES : UDP_MISSED_MAX) && !signal.aborted) {
      const now = performance.now()
      const isOpen = seen.openedAt !== null
      if (!isOpen || seen.missed > 0 || this.#isUsed || now - pingedAt >= UDP_QUIET_MS) {
        this.#isUsed = false
        pingedAt = now
        seen.missed += 1
        socket.send(pingWith(relay.ticket))
      }
      await this.#sleep(UDP_PING_MS, signal)
    }
    this.#socket = null
    if (seen.openedAt === null) return 0
    this.#ports.onChange()
    return performance.now() - seen.openedAt
  }
}

/** Opens a UDP socket that is connected to the relay, so it ignores all other senders. */
async function connectToRelay({ host, port }: RelayTicket): Promise<Socket> {
  const { address, family } = await lookup(host)
  const socket = createSocket({ type: family === 6 ? 'udp6' : 'udp4', recvBufferSize: RECEIVED_BYTES })
  try {
    socket.connect(port, address)
    // `once` rejects if the socket emits an `error` event.
    await once(socket, 'connect')
    return socket
  } catch (error) {
    socket.close()
    throw error
  }
}
