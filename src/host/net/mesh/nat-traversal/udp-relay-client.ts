/**
 * One end of a UDP relay (udp-relay.ts), like a TURN client. It avoids TCP in TCP where routers let UDP out
 * to the machine that relays the tunnel's stream. The ends ping each other through it; without answers,
 * datagrams take the stream until UDP is retried.
 */
import { createSocket, type Socket } from 'node:dgram'
import { lookup } from 'node:dns/promises'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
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
  /** Null without a relay. Throws if it relays no UDP. */
  ticket(): Promise<RelayTicket | null>
  /** The other side should ping now, too. */
  onTry(): void
  onChange(): void
  onDatagram(datagram: Uint8Array): void
  count(counter: string): void
}

export class UdpRelayClient {
  readonly #ports: UdpRelayClientPorts
  readonly #ending = new AbortController()
  #waking = new AbortController()
  /** While the other end answers. */
  #socket: Socket | null = null
  #isUsed = false

  constructor(ports: UdpRelayClientPorts) {
    this.#ports = ports
    void this.#live()
  }

  get isOpen(): boolean {
    return this.#socket !== null
  }

  send(datagram: Uint8Array): void {
    this.#isUsed = true
    this.#socket?.send(datagram)
  }

  /** The other end has begun to ping. */
  wake(): void {
    this.#waking.abort()
  }

  close(): void {
    this.#ending.abort()
    this.#waking.abort()
  }

  async #live(): Promise<void> {
    for (let failures = 0; !this.#ending.signal.aborted; failures += 1) {
      const openMs = await this.#try().catch(() => 0)
      // The next connection may be relayed.
      if (openMs === null) await coalescedSleep(UDP_RELAY_MS, this.#ending.signal)
      if (openMs === null || openMs > UDP_STABLE_MS) failures = 0
      await this.#rest(UDP_RETRY_MIN_MS, this.#ending.signal)
      this.#waking = new AbortController()
      const more = Math.min(UDP_RETRY_MIN_MS * 2 ** failures, UDP_RETRY_MAX_MS) - UDP_RETRY_MIN_MS
      if (!this.#ending.signal.aborted) await this.#rest(more, this.#waking.signal)
    }
  }

  async #rest(ms: number, signal: AbortSignal): Promise<void> {
    await sleep(ms, null, { signal }).catch(() => undefined)
  }

  /** @returns how long the relay answered; null if there is none */
  async #try(): Promise<number | null> {
    const place = await this.#ports.ticket()
    if (place === null) return null
    if (this.#ending.signal.aborted) return 0
    const socket = await connected(place)
    try {
      return await this.#use(socket, place)
    } finally {
      this.#socket = null
      socket.close()
    }
  }

  async #use(socket: Socket, place: RelayTicket): Promise<number> {
    const { signal } = this.#ending
    const ticket = ticketIn(pingWith(place.ticket))
    const seen = { openedAt: null as number | null, missed: 0 }
    socket.on('message', (datagram) => {
      if (signal.aborted) return
      if (isWireguardMessage(datagram)) return this.#ports.onDatagram(datagram)
      const word = pingKind(datagram)
      if (word === 'ping') socket.send(pongTo(datagram))
      if (word !== 'pong' || ticketIn(datagram) !== ticket) return
      seen.missed = 0
      if (seen.openedAt !== null) return
      seen.openedAt = performance.now()
      this.#socket = socket
      this.#ports.onChange()
    })
    // The relay's daemon or the network is gone.
    socket.on('error', (error) => {
      this.#ports.count('mesh.lane.unsent')
      // The way's MTU is smaller; the kernel fragments the next ones.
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
        socket.send(pingWith(place.ticket))
      }
      await this.#rest(UDP_PING_MS, signal)
    }
    this.#socket = null
    if (seen.openedAt === null) return 0
    this.#ports.onChange()
    return performance.now() - seen.openedAt
  }
}

/** Connected, so it receives from the relay only. */
async function connected({ host, port }: RelayTicket): Promise<Socket> {
  const { address, family } = await lookup(host)
  const socket = createSocket({ type: family === 6 ? 'udp6' : 'udp4', recvBufferSize: RECEIVED_BYTES })
  try {
    socket.connect(port, address)
    // Throws what `error` says.
    await once(socket, 'connect')
    return socket
  } catch (error) {
    socket.close()
    throw error
  }
}
