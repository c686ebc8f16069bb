/** Validates the desired mesh peers, and drops peers and endpoints that WireGuard would reject or misinterpret. */
import ipaddr from 'ipaddr.js'
import type { NodeId } from '../../../core/base/ids.ts'
import type { MeshSpec } from '../../../core/plan/specs.ts'
import { formatWireguardKey } from '../../state/identity/wireguard-keys.ts'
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

export function selectUsablePeers(
  spec: MeshSpec,
  localPublicKey: string,
  isClusterInternal: IsClusterInternal,
): UsablePeers {
  const range = ipaddr.IPv4.parseCIDR(spec.cidr)
  // This call throws if this machine's own address is invalid.
  ipaddr.IPv4.parse(spec.address)
  const usedKeys = new Set([localPublicKey])
  const usedAddresses = new Set([spec.address])
  const peers: UsablePeer[] = []
  const refused: { id: NodeId; reason: string }[] = []

  const refusalReason = (wireguardKey: Uint8Array, address: string): string | null => {
    if (wireguardKey.length !== 32) return 'its key is not 32 bytes long'
    const isInRange = ipaddr.IPv4.isValidFourPartDecimal(address) && ipaddr.IPv4.parse(address).match(range)
    if (!isInRange) return `its address is not in ${spec.cidr}`
    if (usedKeys.has(formatWireguardKey(wireguardKey))) return 'another node has the same key'
    if (usedAddresses.has(address)) return 'another node has the same address'
    return null
  }

  for (const { id, address, wireguardKey, endpoints } of spec.peers) {
    const publicKey = formatWireguardKey(wireguardKey)
    const reason = refusalReason(wireguardKey, address)
    if (reason !== null) {
      refused.push({ id, reason })
      continue
    }

    usedKeys.add(publicKey)
    usedAddresses.add(address)
    const usableEndpoints = endpoints
      .map((endpoint) => parseEndpoint(endpoint, spec.cidr))
      .filter((endpoint) => endpoint !== null)
      .filter((endpoint) => !isClusterInternal(hostOfEndpoint(endpoint)))
    peers.push({ id, publicKey, address, candidates: [...new Set(usableEndpoints)] })
  }
  return { peers, refused }
}

export const collectPeerTraffic = (peers: readonly UsablePeer[], dump: WireguardDump | null): PeerTraffic[] =>
  peers.flatMap(({ id, publicKey }) => {
    const peer = dump?.peers.get(publicKey)
    if (peer === undefined) return []
    const { handshakeS, receivedBytes, sentBytes } = peer
    return [{ id, handshakeS, receivedBytes, sentBytes }]
  })

export const hostOfEndpoint = (endpoint: string): string =>
  endpoint.slice(0, endpoint.lastIndexOf(':')).replace(/^\[|\]$/g, '')

/** Serialises the desired WireGuard configuration, so that comparing two strings shows whether it has changed. */
export function interfaceSpecKey({ mode, address, cidr, peers }: MeshSpec): string {
  return JSON.stringify([
    mode,
    address,
    cidr,
    peers.map((peer) => [peer.id, peer.address, formatWireguardKey(peer.wireguardKey), peer.endpoints]),
  ])
}
