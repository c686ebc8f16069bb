/** Creates the libp2p node with its limits. */
import { noise } from '@chainsafe/libp2p-noise'
import { privateKeyFromProtobuf } from '@libp2p/crypto/keys'
import { type Identify, identify } from '@libp2p/identify'
import type { ConnectionGater, Libp2p, Upgrader } from '@libp2p/interface'
import type { KadDHT } from '@libp2p/kad-dht'
import { type Ping, ping } from '@libp2p/ping'
import { type TCPSocketOptions, tcp } from '@libp2p/tcp'
import type { Multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import { ipOf } from './addresses/addresses.ts'
import { announcedAddresses, type IsClusterInternal } from './addresses/cluster-internal.ts'
import { type AddressManager, linkLocalAddresses } from './addresses/local-addresses.ts'
import { withRemoteIp } from './addresses/resolved-ip.ts'
import type { Gatekeeper } from './admission/connection-gater.ts'
import { type ConnectionCounter, NON_MEMBER_CONNECTIONS_MAX } from './connections/connection-limit.ts'
import { createYamux } from './connections/yamux.ts'
import { musterDht, type RecordRules } from './discovery/dht.ts'
import type { DhtStore } from './discovery/dht-store.ts'
import { createMdnsDiscovery, type MdnsDiscovery } from './discovery/mdns.ts'
import type { NetworkCallbacks } from './network-callbacks.ts'

/** The connect timeout, for addresses that drop packets. Even satellite links connect within a second. */
const TCP_DIAL_OPTIONS: TCPSocketOptions & { readonly timeout: number } = { timeout: 4_000 }
/** The handshake timeout. It is long, because each of a handshake's round trips takes seconds under overload. */
const HANDSHAKE_TIMEOUT_MS = 30_000

const CONNECTION_LIMITS = {
  maxConnections: NON_MEMBER_CONNECTIONS_MAX,
  // These limits allow a whole rack to boot at once. libp2p's defaults are 5 connections a second and 10 pending.
  inboundConnectionThreshold: 100,
  maxIncomingPendingConnections: 100,
  inboundUpgradeTimeout: HANDSHAKE_TIMEOUT_MS,
  /** The timeout for dialling one of a peer's addresses, after which libp2p tries the next address. */
  addressDialTimeout: HANDSHAKE_TIMEOUT_MS,
  // Disable libp2p's reconnection and address sorting, because redial.ts does both.
  reconnectRetries: 0,
  addressSorter: (): 0 => 0,
} as const

export interface SwarmOptions {
  readonly privateKey: Uint8Array
  readonly gatekeeper: Pick<Gatekeeper, 'protector' | 'isBlocked' | 'isDenied'>
  readonly mayDial?: (peer: string) => boolean
  readonly listen: readonly Multiaddr[]
  readonly isClusterInternal: IsClusterInternal
  readonly store: DhtStore
  readonly rules: RecordRules | null
  readonly multicast: {
    readonly tag: string
    readonly former: readonly string[]
  } | null
  readonly log: NetworkCallbacks['log']
  readonly count: NetworkCallbacks['count']
}

interface Services extends Record<string, unknown> {
  readonly identify: Identify
  readonly ping: Ping
  /** libp2p's upgrader, which relay.ts uses to turn relayed streams into connections. */
  readonly upgrader: Upgrader
  readonly connectionManager: ConnectionCounter
  readonly ownAddresses: AddressManager
  // The DHT and mDNS services may be absent, because libp2p omits a service whose factory returns null.
  readonly dht?: KadDHT | null
  readonly multicast?: MdnsDiscovery | null
}

export type Swarm = Libp2p<Services>

export async function createSwarm(options: SwarmOptions): Promise<Swarm> {
  const { multicast, rules } = options
  return await createLibp2p<Services>({
    start: false,
    privateKey: privateKeyFromProtobuf(options.privateKey),
    addresses: {
      listen: options.listen.map(String),
      announceFilter: (listenAddresses) =>
        announcedAddresses(
          [...listenAddresses, ...linkLocalAddresses(options.listen, listenAddresses)],
          options.isClusterInternal,
        ),
    },
    datastore: options.store,
    transports: [tcp({ dialOpts: TCP_DIAL_OPTIONS })],
    connectionProtector: withRemoteIp(options.gatekeeper.protector),
    connectionEncrypters: [noise()],
    streamMuxers: [createYamux()],
    connectionManager: CONNECTION_LIMITS,
    connectionMonitor: { enabled: false },
    connectionGater: createConnectionGater(options),
    services: {
      identify: identify(),
      ping: ping(),
      upgrader: ({ upgrader }) => upgrader,
      connectionManager: ({ connectionManager }) => connectionManager,
      ownAddresses: ({ addressManager }) => addressManager,
      dht: rules === null ? () => null : musterDht(rules, options),
      multicast:
        multicast === null
          ? () => null
          : createMdnsDiscovery(multicast.tag, multicast.former, options.isClusterInternal),
    },
  })
}

/** Rejects blocked peers and cluster-internal addresses, including in the dials that libp2p makes for the DHT. */
function createConnectionGater(options: SwarmOptions): ConnectionGater {
  const isClusterInternal = (address: Multiaddr): boolean => options.isClusterInternal(ipOf(address) ?? '')

  const isDenied = (peer: { toString(): string }, connection: { readonly timeline: object }): boolean =>
    options.gatekeeper.isDenied(peer.toString(), connection)

  return {
    denyDialPeer: (peer) =>
      options.gatekeeper.isBlocked(peer.toString()) || options.mayDial?.(peer.toString()) === false,
    // Check the peer ID again after the handshake, because it may be unknown when a configured address is dialled.
    denyOutboundEncryptedConnection: isDenied,
    denyInboundEncryptedConnection: isDenied,
    denyDialMultiaddr: isClusterInternal,
    filterMultiaddrForPeer: (_peer, address) => !isClusterInternal(address),
  }
}
