/**
 * Lists this node's listen addresses, including two kinds that libp2p omits: public addresses that no outside peer has
 * confirmed, and link-local IPv4 addresses on LANs without DHCP.
 */
import { networkInterfaces } from 'node:os'
import type { Libp2p } from '@libp2p/interface'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { ipOf, isLinkLocal } from './addresses.ts'
import type { Interfaces } from './interfaces.ts'

export interface AddressManager {
  getAddressesWithMetadata(): readonly {
    readonly multiaddr: Multiaddr
    readonly type: string
    readonly verified: boolean
  }[]
  confirmObservedAddr(address: Multiaddr, options: { readonly type: 'transport'; readonly ttl: number }): void
}

/** Returns the node's listen addresses, after marking them all as confirmed so that libp2p announces them. */
export function confirmedListenAddresses(
  node: Libp2p<{ readonly ownAddresses: AddressManager }>,
): Multiaddr[] {
  const manager = node.services.ownAddresses
  for (const { multiaddr, type, verified } of manager.getAddressesWithMetadata()) {
    if (type === 'transport' && !verified) {
      manager.confirmObservedAddr(multiaddr, { type: 'transport', ttl: Number.MAX_SAFE_INTEGER })
    }
  }
  return node.getMultiaddrs()
}

/** Returns the node's link-local IPv4 multiaddrs, or none unless the node listens on 0.0.0.0. */
export function linkLocalAddresses(
  listen: readonly Multiaddr[],
  localAddresses: readonly Multiaddr[],
  interfaces: Interfaces = networkInterfaces(),
): Multiaddr[] {
  // Take the port and peer ID from any of this node's IPv4 multiaddrs, such as `/ip4/127.0.0.1/tcp/7946/p2p/12D3…`.
  const [, family, , ...portAndPeerId] =
    localAddresses
      .map(String)
      .find((text) => text.startsWith('/ip4/'))
      ?.split('/') ?? []
  if (family === undefined || !listen.some((listener) => ipOf(listener) === '0.0.0.0')) return []

  return Object.values(interfaces)
    .flatMap((entries = []) => entries)
    .filter((info) => info.family === 'IPv4' && isLinkLocal(info.address))
    .map((info) => multiaddr(['', family, info.address, ...portAndPeerId].join('/')))
}
