/**
 * Sends mDNS out of every interface that may lead to other machines. multicast-dns uses only the default
 * route's (https://github.com/mafintosh/multicast-dns/issues/32).
 */
import { hostname, networkInterfaces } from 'node:os'
import multicastDNS from 'multicast-dns'
import type { IsClusterInternal } from '../addresses/cluster-internal.ts'
import { type Interfaces, interfaceAttribute, isVirtualInterface } from '../addresses/interfaces.ts'

export function ipv4Interfaces(
  isInside: IsClusterInternal,
  interfaces: Interfaces = networkInterfaces(),
): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(interfaces).flatMap(([name, list = []]) => {
      if (isVirtualInterface(name)) return []
      const found = list.find(
        ({ address, family, internal }) => family === 'IPv4' && !internal && !isInside(address),
      )
      return found === undefined ? [] : [[name, found.address] as const]
    }),
  )
}

export const ipv6Interfaces = (
  isInside: IsClusterInternal,
  interfaces: Interfaces = networkInterfaces(),
): string[] =>
  Object.entries(interfaces).flatMap(([name, list = []]) => {
    // With wireguard-go, the mesh has an fe80::/10 address too.
    const four = list.filter(({ family }) => family === 'IPv4')
    if (isVirtualInterface(name) || (four.length > 0 && four.every(({ address }) => isInside(address))))
      return []
    return list.some(({ family, internal }) => family === 'IPv6' && !internal) ? [name] : []
  })

/** When these change, mDNS must be reopened. */
export const interfaceLabels = (isInside: IsClusterInternal): string[] => [
  hostname(),
  // A recreated interface has a new ifindex, and no multicast groups.
  ...[...ipv4Interfaces(isInside).keys(), ...ipv6Interfaces(isInside)].map(
    (name) => `${name} ${interfaceAttribute(name, 'ifindex')}`,
  ),
]

export interface MulticastInterfaces {
  readonly four: readonly string[]
  /** Names of interfaces without IPv4. */
  readonly six: readonly string[]
  readonly anySix: readonly string[]
}

export function multicastInterfaces(
  isInside: IsClusterInternal,
  interfaces: Interfaces = networkInterfaces(),
): MulticastInterfaces {
  const links = ipv4Interfaces(isInside, interfaces)
  const anySix = ipv6Interfaces(isInside, interfaces)
  return { four: [...links.values()], six: anySix.filter((name) => !links.has(name)), anySix }
}

export function sendFromEach(
  addresses: readonly string[],
  send: (socket: multicastDNS.MulticastDNS, sent: () => void) => void,
): void {
  for (const address of addresses) {
    // A socket bound to one address receives no multicast. This machine hears and answers its own packets, so
    // one loopback copy is enough.
    const socket = multicastDNS({ interface: address, loopback: address === addresses[0] })
    // The address may have just gone.
    socket.on('error', () => undefined)
    send(socket, () => socket.destroy())
  }
}
