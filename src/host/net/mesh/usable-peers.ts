/** Validates the desired mesh peers, and drops peers and endpoints that WireGuard would reject or misinterpret. */
import ipaddr from 'ipaddr.js'
import type { NodeId } from '../../../core/base/ids.ts'
import type { MeshOrder } from '../../../core/plan/orders.ts'
import { keyText } from '../../state/identity/wireguard-keys.ts'
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'
import { type PeerTraffic, parseEndpoint, type WireguardDump } from './wg.ts'

export interface UsablePeer {
  readonly id: NodeId
  readonly publicKey: string
  readonly address: string
  readonly candidates: readonly string[]
}

export interface UsablePeers {
  readonly peers: readonly UsablePeer[]
  readonly refused: readonly { readonly id: NodeId; readonly reason: string }[]
}

export function usablePeers(order: MeshOrder, ownKey: string, isInside: IsClusterInternal): UsablePeers {
  const range = ipaddr.IPv4.parseCIDR(order.cidr)
  ipaddr.IPv4.parse(order.address)
  const keys = new Set([ownKey])
  const addresses = new Set([order.address])
  const peers: UsablePeer[] = []
  const refused: { id: NodeId; reason: string }[] = []
  for (const { id, address, wireguardKey, endpoints } of order.peers) {
    const publicKey = keyText(wireguardKey)
    const reason =
      wireguardKey.length !== 32
        ? 'its key is not 32 bytes long'
        : !ipaddr.IPv4.isValidFourPartDecimal(address) || !ipaddr.IPv4.parse(address).match(range)
          ? `its address is not in ${order.cidr}`
          : keys.has(publicKey)
            ? 'another node has the same key'
            : addresses.has(address)
              ? 'another node has the same address'
              : null
    if (reason !== null) {
      refused.push({ id, reason })
      continue
    }
    keys.add(publicKey)
    addresses.add(address)
    const usable = endpoints
      .map((endpoint) => parseEndpoint(endpoint, order.cidr))
      .filter((text) => text !== null)
      .filter((text) => !isInside(hostOfEndpoint(text)))
    peers.push({ id, publicKey, address, candidates: [...new Set(usable)] })
  }
  return { peers, refused }
}

export const trafficOf = (peers: readonly UsablePeer[], dump: WireguardDump | null): PeerTraffic[] =>
  peers.flatMap(({ id, publicKey }) => {
    const peer = dump?.peers.get(publicKey)
    if (peer === undefined) return []
    const { handshakeS, receivedBytes, sentBytes } = peer
    return [{ id, handshakeS, receivedBytes, sentBytes }]
  })

export const hostOfEndpoint = (endpoint: string): string =>
  endpoint.slice(0, endpoint.lastIndexOf(':')).replace(/^\[|\]$/g, '')

/** Serialises the desired WireGuard configuration, so that comparing two strings shows whether it has changed. */
export function interfaceOrderKey({ mode, address, cidr, peers }: MeshOrder): string {
  return JSON.stringify([
    mode,
    address,
    cidr,
    peers.map((peer) => [peer.id, peer.address, keyText(peer.wireguardKey), peer.endpoints]),
  ])
}
