/**
 * Filters the addresses exchanged through an untrusted DHT. With a public DHT only public addresses pass, so that
 * machines neither reveal their LAN nor are tricked into dialling it. A company-internal DHT may use private ones.
 */
import { isIPv4, isIPv6 } from 'node:net'
import type { ConnectionGater, PeerId } from '@libp2p/interface'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import ipaddr from 'ipaddr.js'
import { ipOf, peerIdOf, portOf, withoutPeerId } from '../p2p/addresses/addresses.ts'
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'

/** The limit on addresses per machine, which allows for several networks with both IPv4 and IPv6. */
const PER_MACHINE_MAX = 8

const isPublic = (ip: string): boolean => ipaddr.isValid(ip) && ipaddr.process(ip).range() === 'unicast'

export interface ObservedIps {
  /** The IP address that most rendezvous servers observe for this machine. */
  readonly seen: string | null
  /**
   * This machine's public IPv4 and IPv6 address (at most one of each), as rendezvous servers see them. Both are
   * advertised, because the router may accept incoming connections over only one IP version.
   */
  readonly routers: readonly string[]
}

/**
 * Determines this machine's external IP addresses from those that the rendezvous servers report. If any server sees a
 * public IP, reported private IPs are ignored: the DHT then extends to the internet, and must not learn them.
 */
export function observedIps(ips: readonly string[]): ObservedIps {
  const outer = ips.filter(isPublic)
  const views = outer.length > 0 ? outer : ips
  const routers = [isIPv4, isIPv6].flatMap((isOfFamily) => commonest(views.filter(isOfFamily)) ?? [])
  return { seen: commonest(views), routers }
}

/** Returns the most frequent IP address, so that one lying rendezvous server is outvoted. */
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
  // If there are too many addresses to advertise, drop local ones (`first`) and keep those seen from outside (`last`).
  // Otherwise a machine with many temporary IPv6 addresses would not advertise its public IP.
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

/**
 * Whether `ip` may be published to the DHT or dialled from a DHT record. A private IP is allowed only if the DHT runs
 * on a private network, that is, if `seen` (this machine's IP as the DHT servers see it) is private too.
 */
const mayPass = (ip: string | null, seen: string | null): boolean =>
  (seen !== null && !isPublic(seen)) || (ip !== null && isPublic(ip))

/**
 * Restricts what the DHT client dials, because untrusted peers can refer it to any address. Until it is known whether
 * the DHT is public, only the configured rendezvous servers are dialled.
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
    // Never dial a host name (`ip` is null) from the untrusted DHT, because it could resolve to an address on our LAN.
    return ip === null || this.#isInside(ip) || !mayPass(ip, this.#seen)
  }
}
