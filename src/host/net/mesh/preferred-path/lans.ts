/** Ranks this machine's local networks, and a peer's endpoints on them. */
import { isIPv4 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { isInCidr } from '../../p2p/addresses/addresses.ts'
import { type Interfaces, isTunnelDevice, isVirtualOrTunnel } from '../../p2p/addresses/interfaces.ts'
import { isPrivateIp } from '../../p2p/addresses/other-sites.ts'
import { interfaceMetrics } from '../pod-routes.ts'
import { hostOfEndpoint } from '../usable-peers.ts'

export interface Lan {
  /** The name of the local interface. */
  readonly name: string
  readonly cidrs: readonly string[]
  /** Whether the `listen` setting includes an address of the interface. */
  readonly isListening: boolean
}

/**
 * Lists the LAN interfaces, best first. Those with a route metric are sorted by it. The others keep their position,
 * because a network without a gateway may be the cluster's own switch as well as a slow management network.
 */
export function rankedInterfaces(
  interfaces: Interfaces = networkInterfaces(),
  metrics: ReadonlyMap<string, number> = interfaceMetrics(),
): string[] {
  // ZeroTier's interfaces (zt…) belong to a VPN, although they look like Ethernet.
  const names = Object.keys(interfaces).filter(
    (name) => name !== 'lo' && !name.startsWith('zt') && !isVirtualOrTunnel(name) && !isTunnelDevice(name),
  )

  const sortedByMetric = names
    .filter((name) => metrics.has(name))
    .sort((a, b) => (metrics.get(a) ?? 0) - (metrics.get(b) ?? 0))
  return names.map((name) => (metrics.has(name) ? (sortedByMetric.shift() ?? name) : name))
}

/** Lists the local networks, best first. Networks on which muster does not listen come last. */
export function readLans(listenIps: readonly string[], interfaces: Interfaces): Lan[] {
  const isListenedOn = (ip: string): boolean =>
    listenIps.includes(ip) || listenIps.includes(isIPv4(ip) ? '0.0.0.0' : '::')

  const lans = rankedInterfaces(interfaces).map((name) => {
    const entries = (interfaces[name] ?? []).filter(({ address }) => !address.startsWith('fe80:'))
    const cidrs = entries.flatMap(({ cidr }) => cidr ?? [])
    return { name, cidrs, isListening: entries.some(({ address }) => isListenedOn(address)) }
  })
  return lans.sort((a, b) => Number(b.isListening) - Number(a.isListening))
}

export const findLan = (endpoint: string, lans: readonly Lan[]): Lan | undefined =>
  lans.find(({ cidrs }) => cidrs.some((cidr) => isInCidr(hostOfEndpoint(endpoint), cidr)))

/**
 * Returns the peer's endpoints that are on a better local network than the current one. The peer lists its best
 * endpoint first. Both machines must prefer an endpoint, or they would move their path back and forth.
 */
export function betterEndpoints(
  currentEndpoint: string,
  candidates: readonly string[],
  lans: readonly Lan[],
): string[] {
  const currentLan = findLan(currentEndpoint, lans)
  if (currentLan === undefined) return []
  if (!currentLan.isListening) return candidates.filter((candidate) => findLan(candidate, lans)?.isListening)

  const position = candidates.map(hostOfEndpoint).indexOf(hostOfEndpoint(currentEndpoint))
  const preferredByPeer = position === -1 ? candidates : candidates.slice(0, position)
  return preferredByPeer.filter((candidate) => {
    const lan = findLan(candidate, lans)
    if (lan !== currentLan) return lan !== undefined && lans.indexOf(lan) < lans.indexOf(currentLan)

    // Within one network, only a second private IPv4 address suggests that the peer has a second interface.
    const siblings = [...new Set([...candidates, currentEndpoint])].filter(
      (endpoint) => isPrivateIpv4(endpoint) && findLan(endpoint, lans) === lan,
    )
    return siblings.length > 1 && candidate === siblings[0]
  })
}

const isPrivateIpv4 = (endpoint: string): boolean =>
  !endpoint.startsWith('[') && isPrivateIp(hostOfEndpoint(endpoint))
