/** Groups the configured rendezvous addresses by peer ID, because one server may have several addresses. */
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { peerIdOf } from '../p2p/addresses/addresses.ts'

export function groupByRendezvous(addresses: readonly string[]): ReadonlyMap<string, readonly Multiaddr[]> {
  const parsed = addresses.map((text) => multiaddr(text))
  return Map.groupBy(parsed, (address) => peerIdOf(address) ?? '')
}
