/**
 * Relays UDP datagrams for pairs of members, like TURN. A client is where its ticket last came from, which
 * nobody else has. Pure.
 */
import { randomBytes } from 'node:crypto'
import { RELAYED_MAX, type RelayBudget, type RelayShare } from '../../p2p/relay/relay-budget.ts'
import { TICKET_BYTES } from './udp-relay-pings.ts'

const ENDS_MAX = 2 * RELAYED_MAX
/** Without pings every {@link UDP_QUIET_MS}, the address may be another machine's. */
const SILENT_MS = 60_000
/** Many NATs drop a mapping after 30 s. */
export const UDP_QUIET_MS = 15_000

export interface UdpAddress {
  readonly address: string
  readonly port: number
}

export interface RelayClientAddress extends UdpAddress {
  /** It accepts replies from this socket only. */
  readonly socket: string
}

interface RelayClient {
  readonly owner: string
  readonly ticket: string
  readonly share: RelayShare
  /** The other end's key. */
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
  readonly #ends = new Map<string, RelayClient>()
  readonly #byTicket = new Map<string, RelayClient>()
  readonly #byPlace = new Map<string, RelayClient>()

  constructor(rules: UdpRelayOptions) {
    this.#rules = rules
  }

  issue(owner: string, other: string, now: number): string | null {
    const { allowance, perOwner, isBlocked } = this.#rules
    if (isBlocked(owner) || isBlocked(other)) return null
    for (const [name, end] of this.#ends) if (now - end.heardAt > SILENT_MS) this.#drop(name, end)
    const name = nameOf(owner, other)
    const before = this.#ends.get(name)
    if (before !== undefined) this.#drop(name, before)
    const owned = [...this.#ends.values()].filter((end) => end.owner === owner).length
    if (this.#ends.size >= ENDS_MAX || owned >= perOwner) return null
    const ticket = randomBytes(TICKET_BYTES).toString('hex')
    const share = allowance.share([owner, other].sort().join())
    const end: RelayClient = { owner, ticket, share, other: nameOf(other, owner), place: null, heardAt: now }
    this.#ends.set(name, end)
    this.#byTicket.set(ticket, end)
    return ticket
  }

  locate(ticket: string, place: RelayClientAddress, now: number): void {
    const end = this.#byTicket.get(ticket)
    if (end === undefined) return
    end.heardAt = now
    this.#forgetPlace(end)
    end.place = place
    this.#byPlace.set(textOf(place), end)
  }

  onward(from: UdpAddress, bytes: number, now: number): RelayClientAddress | null {
    const end = this.#byPlace.get(textOf(from))
    const to = end === undefined ? null : this.#other(end, now)
    if (end === undefined || to === null) return null
    if (end.share.mayPass(bytes)) return to.place
    this.#rules.count('network.lane.refused')
    return null
  }

  #other(end: RelayClient, now: number): RelayClient | null {
    const to = this.#ends.get(end.other)
    if (to === undefined || now - to.heardAt > SILENT_MS) return null
    return this.#rules.isBlocked(end.owner) || this.#rules.isBlocked(to.owner) ? null : to
  }

  #drop(name: string, end: RelayClient): void {
    this.#ends.delete(name)
    this.#byTicket.delete(end.ticket)
    this.#forgetPlace(end)
  }

  #forgetPlace({ ticket, place }: RelayClient): void {
    const text = place === null ? '' : textOf(place)
    if (this.#byPlace.get(text)?.ticket === ticket) this.#byPlace.delete(text)
  }
}
