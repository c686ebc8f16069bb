/**
 * Forwards UDP datagrams between pairs of members, like a TURN server. Each client identifies itself with a ticket, and
 * receives datagrams at the address from which it last sent that ticket.
 */
import { randomBytes } from 'node:crypto'
import { RELAYED_MAX, type RelayBudget, type RelayShare } from '../../p2p/relay/relay-budget.ts'
import { TICKET_BYTES } from './udp-relay-pings.ts'

const CLIENTS_MAX = 2 * RELAYED_MAX
/**
 * The UDP relay stops forwarding to a client after this long without a ping, as its address may have been reassigned.
 */
const CLIENT_TIMEOUT_MS = 60_000
/** The ping interval of an idle UDP relay client. It is below the 30 s after which many NATs drop a mapping. */
export const UDP_QUIET_MS = 15_000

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
  readonly other: string
  place: RelayClientAddress | null
  heardAt: number
}

const nameOf = (owner: string, other: string): string => `${owner} ${other}`
const textOf = ({ address, port }: UdpAddress): string => `${address} ${port}`

interface UdpRelayOptions {
  readonly allowance: Pick<RelayBudget, 'share'>
  readonly perOwner: number
  readonly isBlocked: (peer: string) => boolean
  readonly count: (counter: string) => void
}

export class UdpRelay {
  readonly #rules: UdpRelayOptions
  readonly #clients = new Map<string, RelayClient>()
  readonly #byTicket = new Map<string, RelayClient>()
  readonly #byAddress = new Map<string, RelayClient>()

  constructor(rules: UdpRelayOptions) {
    this.#rules = rules
  }

  issue(owner: string, other: string, now: number): string | null {
    const { allowance, perOwner, isBlocked } = this.#rules
    if (isBlocked(owner) || isBlocked(other)) return null
    for (const [name, end] of this.#clients) if (now - end.heardAt > CLIENT_TIMEOUT_MS) this.#drop(name, end)
    const name = nameOf(owner, other)
    const before = this.#clients.get(name)
    if (before !== undefined) this.#drop(name, before)
    const owned = [...this.#clients.values()].filter((end) => end.owner === owner).length
    if (this.#clients.size >= CLIENTS_MAX || owned >= perOwner) return null
    const ticket = randomBytes(TICKET_BYTES).toString('hex')
    const share = allowance.share([owner, other].sort().join())
    const end: RelayClient = { owner, ticket, share, other: nameOf(other, owner), place: null, heardAt: now }
    this.#clients.set(name, end)
    this.#byTicket.set(ticket, end)
    return ticket
  }

  locate(ticket: string, place: RelayClientAddress, now: number): void {
    const end = this.#byTicket.get(ticket)
    if (end === undefined) return
    end.heardAt = now
    this.#forgetAddress(end)
    end.place = place
    this.#byAddress.set(textOf(place), end)
  }

  onward(from: UdpAddress, bytes: number, now: number): RelayClientAddress | null {
    const end = this.#byAddress.get(textOf(from))
    const to = end === undefined ? null : this.#other(end, now)
    if (end === undefined || to === null) return null
    if (end.share.mayPass(bytes)) return to.place
    this.#rules.count('network.lane.refused')
    return null
  }

  #other(end: RelayClient, now: number): RelayClient | null {
    const to = this.#clients.get(end.other)
    if (to === undefined || now - to.heardAt > CLIENT_TIMEOUT_MS) return null
    return this.#rules.isBlocked(end.owner) || this.#rules.isBlocked(to.owner) ? null : to
  }

  #drop(name: string, end: RelayClient): void {
    this.#clients.delete(name)
    this.#byTicket.delete(end.ticket)
    this.#forgetAddress(end)
  }

  #forgetAddress({ ticket, place }: RelayClient): void {
    const text = place === null ? '' : textOf(place)
    if (this.#byAddress.get(text)?.ticket === ticket) this.#byAddress.delete(text)
  }
}
