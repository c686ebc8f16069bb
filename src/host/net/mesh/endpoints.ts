/** Lists the WireGuard endpoints and the LAN address that this machine advertises. */
import { isIPv4 } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { Event } from '../../../core/events.ts'
import { nodeName } from '../../state/identity/claim.ts'
import { ipOf } from '../p2p/addresses/addresses.ts'
import {
  addressesOn,
  GUEST_NAT_ADDRESS,
  type Interfaces,
  isVirtualInterface,
  isVirtualOrTunnel,
} from '../p2p/addresses/interfaces.ts'
import { formatEndpoint } from './nat-traversal/observed-endpoints.ts'
import { rankedInterfaces } from './preferred-path/lans.ts'

const ENDPOINTS_MAX = 16
const ADDRESSES_MAX = 32
export const PUNCHED_ENDPOINTS_MAX = 8

/**
 * Builds the event that lists this machine's addresses: LAN first, then the user's VPNs, then virtual interfaces.
 * @param publicEndpoints the endpoints outside this machine's NAT, which are listed after the LAN endpoints
 * @param rankedNics the LAN interfaces, best first, which determine the order of the LAN endpoints
 */
export function buildAddressesEvent(
  addresses: readonly Multiaddr[],
  meshPort: number,
  publicEndpoints: readonly string[] = [],
  interfaces: Interfaces = networkInterfaces(),
  rankedNics: readonly string[] = rankedInterfaces(interfaces),
): Event {
  const virtualIps = addressesOn(isVirtualInterface, interfaces)
  const virtualOrTunnelIps = addressesOn(isVirtualOrTunnel, interfaces)

  const rank = (address: Multiaddr): number => {
    const ip = ipOf(address) ?? ''
    if (virtualIps.has(ip)) return 2
    return virtualOrTunnelIps.has(ip) ? 1 : 0
  }

  const sortedAddresses = addresses.toSorted((a, b) => rank(a) - rank(b))
  const ips = listIps(sortedAddresses)
  const lanAddresses = sortedAddresses.filter((address) => rank(address) === 0)
  const lanEndpoints = sortByPreference(listIps(lanAddresses), interfaces, rankedNics).map((ip) =>
    formatEndpoint(ip, meshPort),
  )
  const allEndpoints = buildMeshEndpoints(sortedAddresses, meshPort)

  // Hole punching tries only the first few endpoints. Limit the LAN endpoints, so that the public ones are among those.
  const bestLanEndpoints = lanEndpoints.slice(0, Math.max(PUNCHED_ENDPOINTS_MAX - publicEndpoints.length, 0))
  return {
    kind: 'addresses',
    addresses: sortedAddresses.slice(0, ADDRESSES_MAX).map(String),
    endpoints: [...new Set([...bestLanEndpoints, ...publicEndpoints, ...allEndpoints])].slice(
      0,
      ENDPOINTS_MAX,
    ),
    lanAddress:
      listIps(lanAddresses).find((ip) => isIPv4(ip) && ip !== GUEST_NAT_ADDRESS) ??
      ips.find((ip) => isIPv4(ip)) ??
      ips[0] ??
      null,
    name: nodeName(hostname()),
  }
}

/**
 * Sorts IPv4 before IPv6, so that one interface's many IPv6 addresses displace no other interface, and then by the rank
 * of the interface.
 */
function sortByPreference(
  ips: readonly string[],
  interfaces: Interfaces,
  rankedNics: readonly string[],
): string[] {
  const rankOf = (ip: string): number => {
    const rank = rankedNics.findIndex((name) => interfaces[name]?.some(({ address }) => address === ip))
    return rank === -1 ? rankedNics.length : rank
  }

  return ips.toSorted((a, b) => Number(isIPv4(b)) - Number(isIPv4(a)) || rankOf(a) - rankOf(b))
}

export const buildMeshEndpoints = (addresses: readonly Multiaddr[], meshPort: number): string[] =>
  listIps(addresses).map((ip) => formatEndpoint(ip, meshPort))

/**
 * Returns this machine's `ip:port` for each local address. These endpoints must not be used for a peer, even though a
 * peer at another site may advertise the same private addresses.
 */
export const listLocalEndpoints = (
  meshPort: number,
  interfaces: Interfaces = networkInterfaces(),
): ReadonlySet<string> =>
  new Set(
    Object.values(interfaces).flatMap((entries = []) =>
      entries.map(({ address }) => formatEndpoint(address, meshPort)),
    ),
  )

const listIps = (addresses: readonly Multiaddr[]): string[] => [
  ...new Set(addresses.map(ipOf).filter((ip) => ip !== null)),
]
