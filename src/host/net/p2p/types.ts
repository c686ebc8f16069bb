/** The interface and options of the peer-to-peer network. */
import type { Stream } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { NodeId } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { ObservedMeshState, RENDEZVOUS } from '../../../core/plan/specs.ts'
import type { RelayTicket } from '../mesh/nat-traversal/udp-relay-tickets.ts'
import type { IsClusterInternal } from './addresses/cluster-internal.ts'
import type { KnownPeer } from './dialling/peer-store.ts'
import type { RecordRules } from './discovery/dht.ts'
import type { FarPeer } from './latency/far-peers.ts'
import type { NetworkCallbacks } from './network-callbacks.ts'
import type { RendezvousRelay } from './relay/relay-dialling.ts'
import type { Streams } from './streams/streams.ts'

export interface NetworkOptions extends NetworkCallbacks {
  /** The node's secret Ed25519 key, in libp2p's protobuf encoding. */
  readonly privateKey: Uint8Array
  /** The secret 32-byte pre-shared key of the private network. */
  readonly psk: Uint8Array
  /** The keys of old network tokens, oldest first. */
  readonly formerKeys?: readonly { readonly psk: Uint8Array; readonly mdnsTag: string }[]
  /** Whether the token was rotated and this machine has not yet received the new one. */
  readonly isOutdated?: boolean
  readonly mdnsTag: string
  /** The addresses to listen on, each as `ip`, `ip:port` or a multiaddr. */
  readonly listen: readonly string[]
  /** The configured addresses of other machines. */
  readonly peers: readonly string[]
  readonly rememberedPeers: readonly KnownPeer[]
  readonly mdns: boolean
  readonly dht: boolean
  readonly meshPort?: number
  /** Identifies cluster-internal addresses, which are never announced or dialled. */
  readonly isClusterInternal: IsClusterInternal
  readonly rules: RecordRules
  /** Whether the peer is a cluster member. Only members may connect with an old token's key. */
  isMember(peer: NodeId): boolean
  /** Returns the number of cluster members. */
  members?(): number
  /** The machines that gossip has found, or null unless this machine may still form a cluster. */
  bootstrapPeers?(): ReadonlySetLike<NodeId> | null
  leader?(): string | null
  areAllConnected?(): boolean
  /** Whether the IP is this machine's public address, as other machines see it. */
  isSitePublicIp?(ip: string): boolean
  /** Reports the high-latency peers. A new peer is listed with unknown latency before `onConnected` is called. */
  onFarPeers?(farPeers: readonly FarPeer[]): void
  pathTo?(peer: NodeId): Pick<ObservedMeshState['peers'][number], 'rttMs' | 'relay'> | null
  /** Called when a clone is detected: another machine that has this machine's private key. */
  onCloneDetected?(ip: string): void
}

export interface Network {
  readonly id: NodeId
  /** Returns the addresses at which peers can dial this machine, without the peer ID suffix. */
  addresses(): Multiaddr[]
  connected(): NodeId[]
  /** Sends a message, dialling if needed. Delivery is best effort and ordered per peer. Never throws. */
  send(to: NodeId, bytes: Uint8Array): void
  dial(peer: NodeId, addresses: readonly string[]): void
  /** Returns the peers that connected to this machine from other subnets, which proves that they can reach it. */
  inboundPeers(): NodeId[]
  routeTo(peer: NodeId): ConnectionRoute | null
  /**
   * Asks the relay between this machine and the peer for a ticket that authorises forwarding their UDP traffic. Returns
   * null if the connection to the peer is not relayed.
   */
  relayTicket(peer: NodeId): Promise<RelayTicket | null>
  useRendezvous(rendezvous: RendezvousRelay): void
  /** Upgrades a stream relayed by a rendezvous server to a connection. `peer` is the expected ID, or null for any. */
  upgradeStream(stream: Stream, peer: string | null): Promise<void>
  /** Probes whether the connection to a peer is still alive. With null, probes a sample of all connections. */
  suspect(peer: NodeId | null): void
  /** Dials addresses from an untrusted source. Returns whether a machine with our network token answered. */
  dialUnverified(addresses: readonly string[], signal: AbortSignal): Promise<boolean>
  setRevoked(peers: readonly NodeId[]): void
  /** Switches to the keys of a rotated token, and disconnects non-members that use an old key. */
  renew(psk: Uint8Array, mdnsTag: string): Promise<void>
  markTokenOutdated(): void
  /** Publishes a DHT record. Retries until a peer has stored it or a newer value replaces it. */
  publish(key: string, value: Uint8Array): void
  lookup(key: string, signal?: AbortSignal): Promise<Uint8Array[]>
  /** Returns the peers that this machine has actually been connected to, with their addresses. */
  knownPeers(): KnownPeer[]
  /** Returns the address at which we dialled the peer, or null for an inbound or relayed connection. */
  dialledAt(peer: NodeId): Multiaddr | null
  readonly streams: Streams
  problems(): HostProblem[]
  stop(): Promise<void>
}

export interface ConnectionRoute {
  /** The member or rendezvous server that relays the connection, or null if the connection is direct. */
  readonly via: NodeId | typeof RENDEZVOUS | null
  /** The round-trip time in milliseconds (at least 1), or null until it has been measured. */
  readonly rttMs: number | null
}
