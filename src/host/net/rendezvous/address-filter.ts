/**
 * Filters addresses exchanged through a DHT of strangers. In the public one only public addresses pass, so
 * that machines neither reveal their LAN nor dial into it. A company's own DHT has private ones.
 */
import { isIPv4, isIPv6 } from 'node:net'
import type { ConnectionGater, PeerId } from '@libp2p/interface'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import ipaddr from 'ipaddr.js'
import { ipOf, peerIdOf, portOf, withoutPeerId } from '../p2p/addresses/addresses.ts'
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'

/** Several networks, each with IPv4 and IPv6. */
const PER_MACHINE_MAX = 8

const isPublic = (ip: string): boolean => ipaddr.isValid(ip) && ipaddr.process(ip).range() === 'unicast'

export interface ObservedIps {
  /** By the majority. */
  readonly seen: string | null
  /** By IP version: the router may admit others by IPv4 only, while the DHT is reached by IPv6. */
  readonly routers: readonly string[]
}

/** Public IPs win, as a public DHT shows this machine's addresses to strangers. */
export function observedIps(ips: readonly string[]): ObservedIps {
  const outer = ips.filter(isPublic)
  const views = outer.length > 0 ? outer : ips
  const routers = [isIPv4, isIPv6].flatMap((isOfFamily) => commonest(views.filter(isOfFamily)) ?? [])
  return { seen: commonest(views), routers }
}

/** Against one lying rendezvous. */
function commonest(ips: readonly string[]): string | null {
  const counts = new Map<string, number>()
  for (const ip of ips) counts.set(ip, (counts.get(ip) ?? 0) + 1)
  return [...counts].sort(([, a], [, b]) => b - a)[0]?.[0] ?? null
}

export function advertisedAddresses(own: readonly Multiaddr[], { seen, routers }: ObservedIps): Multiaddr[] {
  const outside = routers.flatMap((ip) => {
    const name = ip.includes(':') ? 'ip6' : 'ip4'
    const port = own.find((address) => address.getComponents()[0]?.name === name)
    return port === undefined ? [] : [multiaddr(`/${name}/${ip}/tcp/${portOf(port)}`)]
  })
  const useful = (all: readonly Multiaddr[]): Multiaddr[] =>
    all.filter((address) => isDirect(address) && mayPass(ipOf(address), seen))
  const last = useful(outside)
  const first = useful(own).filter((address) => !last.some((other) => other.equals(address)))
  // The router's IPs must fit beside a week of daily IPv6 addresses.
  return [...first.slice(0, PER_MACHINE_MAX - last.length), ...last]
}

export function usefulAddresses(
  theirs: readonly Multiaddr[],
  seen: string | null,
  isInside: IsClusterInternal,
): string[] {
  const plain = theirs.slice(0, 2 * PER_MACHINE_MAX).map((address) => withoutPeerId(address))
  const useful = plain.filter((address) => {
    const ip = ipOf(address)
    return isDirect(address) && mayPass(ip, seen) && !isInside(ip ?? '')
  })
  return [...new Set(useful.map(String))].slice(0, PER_MACHINE_MAX)
}

const isDirect = (address: Multiaddr): boolean => {
  const names = address.getComponents().map(({ name }) => name)
  return /^ip[46],tcp$/.test(names.join())
}

/** If the DHT hides where it sees this machine, it counts as public. */
const mayPass = (ip: string | null, seen: string | null): boolean =>
  (seen !== null && !isPublic(seen)) || (ip !== null && isPublic(ip))

/**
 * Until the DHT is known to be public or not, only configured rendezvous are dialled: strangers name peers
 * from their first answer on.
 */
export class DhtConnectionGater implements ConnectionGater {
  readonly #rendezvous: ReadonlySet<string | null>
  readonly #isInside: IsClusterInternal
  #seen: string | null = null
  #isOpen = false

  constructor(rendezvous: readonly string[], isInside: IsClusterInternal) {
    this.#rendezvous = new Set(rendezvous.map((address) => peerIdOf(multiaddr(address))))
    this.#isInside = isInside
  }

  open(seen: string | null): void {
    this.#seen = seen
    this.#isOpen = true
  }

  denyDialPeer = (peer: PeerId): boolean => !this.#isOpen && !this.#rendezvous.has(peer.toString())

  denyDialMultiaddr = (address: Multiaddr): boolean => {
    const ip = ipOf(address)
    if (!this.#isOpen) return ip !== null && this.#isInside(ip)
    // A host name may lead anywhere, also into the LAN.
    return ip === null || this.#isInside(ip) || !mayPass(ip, this.#seen)
  }
}
