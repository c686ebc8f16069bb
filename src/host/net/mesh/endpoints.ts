/** Where others find this machine's WireGuard, and its LAN address. */
import { isIPv4 } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { Event } from '../../../core/events.ts'
import { nodeName } from '../../state/identity/claim.ts'
import { ipOf } from '../p2p/addresses/addresses.ts'
import {
  addressesOn,
  type Interfaces,
  isVirtualInterface,
  isVirtualOrTunnel,
} from '../p2p/addresses/interfaces.ts'
import { endpointAt } from './nat-traversal/observed-endpoints.ts'

const ENDPOINTS_MAX = 16
const ADDRESSES_MAX = 32
export const PUNCHED_ENDPOINTS_MAX = 8

/**
 * The LAN's come first, then the user's VPNs', then those that lead to no other machine.
 * @param outside public endpoints, which follow the LAN's
 */
export function addressesEvent(
  addresses: readonly Multiaddr[],
  meshPort: number,
  outside: readonly string[] = [],
  interfaces: Interfaces = networkInterfaces(),
): Event {
  const inner = addressesOn(isVirtualInterface, interfaces)
  const hidden = addressesOn(isVirtualOrTunnel, interfaces)
  const rank = (address: Multiaddr): number => {
    const ip = ipOf(address) ?? ''
    return inner.has(ip) ? 2 : hidden.has(ip) ? 1 : 0
  }
  const ordered = addresses.toSorted((a, b) => rank(a) - rank(b))
  const ips = ipsOf(ordered)
  const ofLan = ordered.filter((address) => rank(address) === 0)
  const all = endpointsAt(ordered, meshPort)
  // Leaves room for the public ones beside a week of daily IPv6 addresses.
  const near = endpointsAt(ofLan, meshPort).slice(0, Math.max(PUNCHED_ENDPOINTS_MAX - outside.length, 0))
  return {
    kind: 'addresses',
    addresses: ordered.slice(0, ADDRESSES_MAX).map(String),
    endpoints: [...new Set([...near, ...outside, ...all])].slice(0, ENDPOINTS_MAX),
    lanAddress: ips.find((ip) => isIPv4(ip)) ?? ips[0] ?? null,
    name: nodeName(hostname()),
  }
}

export const endpointsAt = (addresses: readonly Multiaddr[], meshPort: number): string[] =>
  ipsOf(addresses).map((ip) => endpointAt(ip, meshPort))

/** In another home, another machine may have them. */
export const ownEndpoints = (
  meshPort: number,
  interfaces: Interfaces = networkInterfaces(),
): ReadonlySet<string> =>
  new Set(
    Object.values(interfaces).flatMap((entries = []) =>
      entries.map(({ address }) => endpointAt(address, meshPort)),
    ),
  )

const ipsOf = (addresses: readonly Multiaddr[]): string[] => [
  ...new Set(addresses.map(ipOf).filter((ip) => ip !== null)),
]
