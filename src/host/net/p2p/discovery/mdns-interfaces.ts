/**
 * Sends mDNS on every interface that may lead to other machines. By itself, multicast-dns uses only the interface of
 * the default route (https://github.com/mafintosh/multicast-dns/issues/32).
 */
import { hostname, networkInterfaces } from 'node:os'
import multicastDNS from 'multicast-dns'
import type { IsClusterInternal } from '../addresses/cluster-internal.ts'
import { type Interfaces, interfaceAttribute, isVirtualInterface } from '../addresses/interfaces.ts'

export function ipv4Interfaces(
  isClusterInternal: IsClusterInternal,
  interfaces: Interfaces = networkInterfaces(),
): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(interfaces).flatMap(([name, entries = []]) => {
      if (isVirtualInterface(name)) return []
      const usableEntry = entries.find(
        ({ address, family, internal }) => family === 'IPv4' && !internal && !isClusterInternal(address),
      )
      return usableEntry === undefined ? [] : [[name, usableEntry.address] as const]
    }),
  )
}

export const ipv6Interfaces = (
  isClusterInternal: IsClusterInternal,
  interfaces: Interfaces = networkInterfaces(),
): string[] =>
  Object.entries(interfaces).flatMap(([name, entries = []]) => {
    // Skip the mesh interface, which is recognised by having only cluster-internal IPv4 addresses. With wireguard-go it
    // also has an IPv6 link-local address, so it would otherwise be used for IPv6 mDNS.
    const ipv4Entries = entries.filter(({ family }) => family === 'IPv4')
    if (
      isVirtualInterface(name) ||
      (ipv4Entries.length > 0 && ipv4Entries.every(({ address }) => isClusterInternal(address)))
    ) {
      return []
    }
    return entries.some(({ family, internal }) => family === 'IPv6' && !internal) ? [name] : []
  })

/**
 * Lists the host name and a label for each network interface. If the list changes, the mDNS sockets must be reopened.
 */
export const interfaceLabels = (isClusterInternal: IsClusterInternal): string[] => [
  hostname(),
  // Include the ifindex to detect a recreated interface, which has lost its multicast group memberships.
  ...[...ipv4Interfaces(isClusterInternal).keys(), ...ipv6Interfaces(isClusterInternal)].map(
    (name) => `${name} ${interfaceAttribute(name, 'ifindex')}`,
  ),
]

export interface MulticastInterfaces {
  readonly ipv4Addresses: readonly string[]
  /** The names of the interfaces that have only IPv6. */
  readonly ipv6Only: readonly string[]
  readonly allIpv6: readonly string[]
}

export function multicastInterfaces(
  isClusterInternal: IsClusterInternal,
  interfaces: Interfaces = networkInterfaces(),
): MulticastInterfaces {
  const ipv4Links = ipv4Interfaces(isClusterInternal, interfaces)
  const allIpv6 = ipv6Interfaces(isClusterInternal, interfaces)
  return {
    ipv4Addresses: [...ipv4Links.values()],
    ipv6Only: allIpv6.filter((name) => !ipv4Links.has(name)),
    allIpv6,
  }
}

export function sendFromEach(
  addresses: readonly string[],
  send: (socket: multicastDNS.MulticastDNS, onSent: () => void) => void,
): void {
  for (const address of addresses) {
    // Open a temporary socket to send from this address. Enable multicast loopback only for the first address, so that
    // this machine receives its own query once, and not once per interface.
    const socket = multicastDNS({ interface: address, loopback: address === addresses[0] })
    // Ignore mDNS send errors, because the source IP address may just have been removed from its interface.
    socket.on('error', () => undefined)
    send(socket, () => socket.destroy())
  }
}
