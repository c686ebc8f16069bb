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
  UDP_BACKOFF_MAX_MS,
  UDP_BACKOFF_MIN_MS,
  UDP_INITIAL_PINGS_MAX,
  UDP_MISSED_PINGS_MAX,
  UDP_PING_INTERVAL_MS,
  UDP_RECEIVE_BUFFER_BYTES,
  UDP_RELAY_TIMEOUT_MS,
  UDP_STABLE_AFTER_MS,
} from '../mesh-timing.ts'
import { isWireguardMessage } from './tunnel-frames.ts'
import { UDP_IDLE_PING_INTERVAL_MS } from './udp-relay.ts'
import { encodeRelayPing, encodeRelayPong, pingKind, readRelayTicket } from './udp-relay-pings.ts'
import type { RelayTicket } from './udp-relay-tickets.ts'

interface UdpRelayClientOptions {
  /**
   * Asks the machine that relays our connection to the peer for a credential to relay UDP traffic too. Returns null if
   * the connection is direct. Throws if the relaying machine does not support UDP.
   */
  requestTicket(): Promise<RelayTicket | null>
  /** Called when an attempt to use the UDP relay starts, so that the peer can be told to start pinging too. */
  onAttempt(): void
  onChange(): void
  onDatagram(datagram: Uint8Array): void
  count(counter: string): void
}

export class UdpRelayClient {
  readonly #options: UdpRelayClientOptions
  readonly #closing = new AbortController()
  #backoffInterrupt = new AbortController()
  /** The UDP socket to the relay server. It is null unless the peer answers the pings sent through that relay. */
  #socket: Socket | null = null
  /** Whether a datagram was sent since the last ping. An idle relay is pinged less often. */
  #hasSentData = false

  constructor(options: UdpRelayClientOptions) {
    this.#options = options
    void this.#run()
  }

  get isOpen(): boolean {
    return this.#socket !== null
  }

  send(datagram: Uint8Array): void {
    this.#hasSentData = true
    this.#socket?.send(datagram)
  }

  /**
   * Retries the UDP relay without waiting for the backoff. Called when the peer has started pinging through the relay.
   */
  wake(): void {
    this.#backoffInterrupt.abort()
  }

  close(): void {
    this.#closing.abort()
    this.#backoffInterrupt.abort()
  }

  async #run(): Promise<void> {
    for (let failures = 0; !this.#closing.signal.aborted; failures += 1) {
      const openMs = await this.#tryRelay().catch(() => 0)
      // `openMs` is null if the peer is not connected through a relay server, so there is none to send UDP through.
      // Check again later, because the peer may reconnect through a relay server.
      if (openMs === null) await coalescedSleep(UDP_RELAY_TIMEOUT_MS, this.#closing.signal)
      if (openMs === null || openMs > UDP_STABLE_AFTER_MS) failures = 0

      await this.#sleep(UDP_BACKOFF_MIN_MS, this.#closing.signal)
      this.#backoffInterrupt = new AbortController()
      const remainingBackoffMs =
        backOffMs(failures + 1, UDP_BACKOFF_MIN_MS, UDP_BACKOFF_MAX_MS) - UDP_BACKOFF_MIN_MS
      if (!this.#closing.signal.aborted) await this.#sleep(remainingBackoffMs, this.#backoffInterrupt.signal)
    }
  }

  async #sleep(ms: number, signal: AbortSignal): Promise<void> {
    await sleep(ms, null, { signal }).catch(() => undefined)
  }

  /** Uses the UDP relay until it fails. Returns how many milliseconds it worked, or null if there is no relay. */
  async #tryRelay(): Promise<number | null> {
    const relay = await this.#options.requestTicket()
    if (relay === null) return null
    if (this.#closing.signal.aborted) return 0

    const socket = await connectToRelay(relay)
    try {
      return await this.#runSession(socket, relay)
    } finally {
      this.#socket = null
      socket.close()
    }
  }

  async #runSession(socket: Socket, relay: RelayTicket): Promise<number> {
    const { signal } = this.#closing
    const ticket = readRelayTicket(encodeRelayPing(relay.ticket))
    // `openedAt` is the time of the first pong, and `missed` counts the pings since the last pong.
    const session = { openedAt: null as number | null, missed: 0 }

    socket.on('message', (datagram) => {
      if (signal.aborted) return
      if (isWireguardMessage(datagram)) return this.#options.onDatagram(datagram)

      const kind = pingKind(datagram)
      if (kind === 'ping') socket.send(encodeRelayPong(datagram))
      if (kind !== 'pong' || readRelayTicket(datagram) !== ticket) return

      session.missed = 0
      if (session.openedAt !== null) return
      session.openedAt = performance.now()
      this.#socket = socket
      this.#options.onChange()
    })

    // Stop using the UDP relay after a socket error, which usually means that the relay or the network is down.
    socket.on('error', (error) => {
      this.#options.count('mesh.lane.unsent')
      // EMSGSIZE only reports a smaller path MTU. The kernel fragments subsequent datagrams.
      if (errorCode(error) === 'EMSGSIZE') return
      session.missed = Number.POSITIVE_INFINITY
    })

    this.#options.onAttempt()
    let lastPingAt = Number.NEGATIVE_INFINITY
    while (
      session.missed < (session.openedAt === null ? UDP_INITIAL_PINGS_MAX : UDP_MISSED_PINGS_MAX) &&
      !signal.aborted
    ) {
      const now = performance.now()
      const isOpen = session.openedAt !== null
      if (
        !isOpen ||
        session.missed > 0 ||
        this.#hasSentData ||
        now - lastPingAt >= UDP_IDLE_PING_INTERVAL_MS
      ) {
        this.#hasSentData = false
        lastPingAt = now
        session.missed += 1
        socket.send(encodeRelayPing(relay.ticket))
      }
      await this.#sleep(UDP_PING_INTERVAL_MS, signal)
    }

    this.#socket = null
    if (session.openedAt === null) return 0
    this.#options.onChange()
    return performance.now() - session.openedAt
  }
}

/** Opens a UDP socket that is connected to the relay, so it ignores all other senders. */
async function connectToRelay({ host, port }: RelayTicket): Promise<Socket> {
  const { address, family } = await lookup(host)
  const socket = createSocket({
    type: family === 6 ? 'udp6' : 'udp4',
    recvBufferSize: UDP_RECEIVE_BUFFER_BYTES,
  })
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
