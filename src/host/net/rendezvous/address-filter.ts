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
const ADDRESSES_PER_MACHINE_MAX = 8

const isPublic = (ip: string): boolean => ipaddr.isValid(ip) && ipaddr.process(ip).range() === 'unicast'

export interface ObservedIps {
  /** The IP address that most rendezvous servers observe for this machine. */
  readonly observedIp: string | null
  /**
   * This machine's public IPv4 and IPv6 address (at most one of each), as rendezvous servers see them. Both are
   * advertised, because the router may accept incoming connections over only one IP version.
   */
  readonly routerIps: readonly string[]
}

/**
 * Determines this machine's external IP addresses from those that the rendezvous servers report. If any server sees a
 * public IP, reported private IPs are ignored: the DHT then extends to the internet, and must not learn them.
 */
export function observedIps(ips: readonly string[]): ObservedIps {
  const publicIps = ips.filter(isPublic)
  const candidateIps = publicIps.length > 0 ? publicIps : ips
  const routerIps = [isIPv4, isIPv6].flatMap(
    (isOfFamily) => mostFrequent(candidateIps.filter(isOfFamily)) ?? [],
  )
  return { observedIp: mostFrequent(candidateIps), routerIps }
}

/** Returns the most frequent IP address, so that one lying rendezvous server is outvoted. */
function mostFrequent(ips: readonly string[]): string | null {
  const counts = new Map<string, number>()
  for (const ip of ips) counts.set(ip, (counts.get(ip) ?? 0) + 1)
  return [...counts].sort(([, a], [, b]) => b - a)[0]?.[0] ?? null
}

export function advertisedAddresses(
  localAddresses: readonly Multiaddr[],
  { observedIp, routerIps }: ObservedIps,
): Multiaddr[] {
  const routerAddresses = routerIps.flatMap((ip) => {
    const protocolName = ip.includes(':') ? 'ip6' : 'ip4'
    const localAddress = localAddresses.find((address) => address.getComponents()[0]?.name === protocolName)
    return localAddress === undefined ? [] : [multiaddr(`/${protocolName}/${ip}/tcp/${portOf(localAddress)}`)]
  })

  const filterShareable = (addresses: readonly Multiaddr[]): Multiaddr[] =>
    addresses.filter((address) => isPlainTcp(address) && isShareable(ipOf(address), observedIp))

  const externalAddresses = filterShareable(routerAddresses)
  const internalAddresses = filterShareable(localAddresses).filter(
    (address) => !externalAddresses.some((other) => other.equals(address)),
  )
  // If there are too many addresses to advertise, drop local ones and keep those that are seen from outside.
  // Otherwise a machine with many temporary IPv6 addresses would not advertise its public IP.
  return [
    ...internalAddresses.slice(0, ADDRESSES_PER_MACHINE_MAX - externalAddresses.length),
    ...externalAddresses,
  ]
}

export function filterDiscoveredAddresses(
  peerAddresses: readonly Multiaddr[],
  observedIp: string | null,
  isClusterInternal: IsClusterInternal,
): string[] {
  const bareAddresses = peerAddresses
    .slice(0, 2 * ADDRESSES_PER_MACHINE_MAX)
    .map((address) => withoutPeerId(address))
  const dialable = bareAddresses.filter((address) => {
    const ip = ipOf(address)
    return isPlainTcp(address) && isShareable(ip, observedIp) && !isClusterInternal(ip ?? '')
  })
  return [...new Set(dialable.map(String))].slice(0, ADDRESSES_PER_MACHINE_MAX)
}

const isPlainTcp = (address: Multiaddr): boolean => {
  const names = address.getComponents().map(({ name: protocolName }) => protocolName)
  return /^ip[46],tcp$/.test(names.join())
}

/**
 * Whether `ip` may be published to the DHT or dialled from a DHT record. A private IP is allowed only if the DHT runs
 * on a private network, that is, if `observedIp` (this machine's IP as the DHT servers see it) is private too.
 */
const isShareable = (ip: string | null, observedIp: string | null): boolean =>
  (observedIp !== null && !isPublic(observedIp)) || (ip !== null && isPublic(ip))

/**
 * Restricts what the DHT client dials, because untrusted peers can refer it to any address. Until it is known whether
 * the DHT is public, only the configured rendezvous servers are dialled.
 */
export class DhtConnectionGater implements ConnectionGater {
  readonly #serverIds: ReadonlySet<string | null>
  readonly #isClusterInternal: IsClusterInternal
  #observedIp: string | null = null
  #isOpen = false

  constructor(rendezvous: readonly string[], isClusterInternal: IsClusterInternal) {
    this.#serverIds = new Set(rendezvous.map((address) => peerIdOf(multiaddr(address))))
    this.#isClusterInternal = isClusterInternal
  }

  open(observedIp: string | null): void {
    this.#observedIp = observedIp
    this.#isOpen = true
  }

  denyDialPeer = (peer: PeerId): boolean => !this.#isOpen && !this.#serverIds.has(peer.toString())

  denyDialMultiaddr = (address: Multiaddr): boolean => {
    const ip = ipOf(address)
    if (!this.#isOpen) return ip !== null && this.#isClusterInternal(ip)
    // Never dial a host name (`ip` is null) from the untrusted DHT, because it could resolve to an address on our LAN.
    return ip === null || this.#isClusterInternal(ip) || !isShareable(ip, this.#observedIp)
  }
}
