/** Groups the configured rendezvous addresses by peer ID, because one server may have several addresses. */
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { peerIdOf } from '../p2p/addresses/addresses.ts'

export function groupByRendezvous(addresses: readonly string[]): ReadonlyMap<string, readonly Multiaddr[]> {
  const found = new Map<string, Multiaddr[]>()
  for (const address of addresses.map((text) => multiaddr(text))) {
    const peer = peerIdOf(address) ?? ''
    found.set(peer, [...(found.get(peer) ?? []), address])
  }
  return found
}
