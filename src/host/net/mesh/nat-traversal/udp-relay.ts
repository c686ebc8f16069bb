/**
 * Forwards UDP datagrams between pairs of members, like a TURN server. Each client identifies itself with a ticket, and
 * receives datagrams at the address from which it last sent that ticket.
 */
import { randomBytes } from 'node:crypto'
import { RELAY_CONNECTIONS_MAX, type RelayBudget, type RelayShare } from '../../p2p/relay/relay-budget.ts'
import { TICKET_BYTES } from './udp-relay-pings.ts'

const CLIENTS_MAX = 2 * RELAY_CONNECTIONS_MAX
/**
 * The UDP relay stops forwarding to a client after this long without a ping, as its address may have been reassigned.
 */
const CLIENT_TIMEOUT_MS = 60_000
/** The ping interval of an idle UDP relay client. It is below the 30 s after which many NATs drop a mapping. */
export const UDP_IDLE_PING_INTERVAL_MS = 15_000

export interface UdpAddress {
  readonly address: string
  readonly port: number
}

export interface RelayClientAddress extends UdpAddress {
  /** Which of the UDP relay's sockets received this client's packets. Replies must be sent from the same socket. */
  readonly socket: string
}

interface RelayClient {
  readonly owner: string
  readonly ticket: string
  readonly share: RelayShare
  /** The lookup key of the client to which the UDP relay forwards this client's datagrams. */
  readonly peerKey: string
  address: RelayClientAddress | null
  lastSeenAt: number
}

const clientKey = (owner: string, peer: string): string => `${owner} ${peer}`
const addressKey = ({ address, port }: UdpAddress): string => `${address} ${port}`

interface UdpRelayOptions {
  readonly budget: Pick<RelayBudget, 'share'>
  readonly clientsPerOwnerMax: number
  readonly isBlocked: (peer: string) => boolean
  readonly count: (counter: string) => void
}

export class UdpRelay {
  readonly #options: UdpRelayOptions
  readonly #clients = new Map<string, RelayClient>()
  readonly #byTicket = new Map<string, RelayClient>()
  readonly #byAddress = new Map<string, RelayClient>()

  constructor(options: UdpRelayOptions) {
    this.#options = options
  }

  /**
   * Registers the machine `owner` for traffic with `peer`, and returns its ticket. Returns null if either machine is
   * blocked, or a limit is reached.
   */
  issueTicket(owner: string, peer: string, now: number): string | null {
    const { budget, clientsPerOwnerMax, isBlocked } = this.#options
    if (isBlocked(owner) || isBlocked(peer)) return null

    for (const [key, client] of this.#clients) {
      if (now - client.lastSeenAt > CLIENT_TIMEOUT_MS) this.#removeClient(key, client)
    }
    const key = clientKey(owner, peer)
    const existingClient = this.#clients.get(key)
    if (existingClient !== undefined) this.#removeClient(key, existingClient)

    const ownerClientCount = [...this.#clients.values()].filter((client) => client.owner === owner).length
    if (this.#clients.size >= CLIENTS_MAX || ownerClientCount >= clientsPerOwnerMax) return null

    const ticket = randomBytes(TICKET_BYTES).toString('hex')
    const share = budget.share([owner, peer].sort().join())
    const client: RelayClient = {
      owner,
      ticket,
      share,
      peerKey: clientKey(peer, owner),
      address: null,
      lastSeenAt: now,
    }
    this.#clients.set(key, client)
    this.#byTicket.set(ticket, client)
    return ticket
  }

  recordClientAddress(ticket: string, address: RelayClientAddress, now: number): void {
    const client = this.#byTicket.get(ticket)
    if (client === undefined) return

    client.lastSeenAt = now
    this.#forgetAddress(client)
    client.address = address
    this.#byAddress.set(addressKey(address), client)
  }

  /** Returns the address to which a datagram is forwarded, or null if the datagram must be dropped. */
  routeDatagram(from: UdpAddress, bytes: number, now: number): RelayClientAddress | null {
    const client = this.#byAddress.get(addressKey(from))
    const receiver = client === undefined ? null : this.#findReceiver(client, now)
    if (client === undefined || receiver === null) return null

    if (client.share.mayForward(bytes)) return receiver.address
    this.#options.count('network.lane.refused')
    return null
  }

  #findReceiver(client: RelayClient, now: number): RelayClient | null {
    const receiver = this.#clients.get(client.peerKey)
    if (receiver === undefined || now - receiver.lastSeenAt > CLIENT_TIMEOUT_MS) return null
    return this.#options.isBlocked(client.owner) || this.#options.isBlocked(receiver.owner) ? null : receiver
  }

  #removeClient(key: string, client: RelayClient): void {
    this.#clients.delete(key)
    this.#byTicket.delete(client.ticket)
    this.#forgetAddress(client)
  }

  #forgetAddress({ ticket, address }: RelayClient): void {
    const key = address === null ? '' : addressKey(address)
    if (this.#byAddress.get(key)?.ticket === ticket) this.#byAddress.delete(key)
  }
}
