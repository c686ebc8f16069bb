/** Creates a libp2p node for talking to untrusted peers. It uses neither the network token nor the machine's key. */
import { noise } from '@chainsafe/libp2p-noise'
import { type Identify, identify } from '@libp2p/identify'
import type { Libp2p, PrivateKey } from '@libp2p/interface'
import { type KadDHT, type KadDHTInit, kadDHT, passthroughMapper } from '@libp2p/kad-dht'
import { type Ping, ping } from '@libp2p/ping'
import { tcp } from '@libp2p/tcp'
import { createLibp2p, type Libp2pOptions } from 'libp2p'
import type { AddressManager } from '../p2p/addresses/local-addresses.ts'
import { createYamux } from '../p2p/connections/yamux.ts'
import { type ProxyAccess, tcpWithProxyFallback } from './proxy-transport.ts'

interface Services extends Record<string, unknown> {
  readonly identify: Identify
  /** The ping service is required, because the DHT pings peers before adding them to its routing table. */
  readonly ping: Ping
  readonly dht: KadDHT
  readonly ownAddresses: AddressManager
}

export interface PublicNodeOptions
  extends Pick<
    Libp2pOptions<Services>,
    'addresses' | 'connectionGater' | 'connectionManager' | 'datastore' | 'peerStore'
  > {
  readonly privateKey: PrivateKey
  readonly proxy?: ProxyAccess
  readonly dht: KadDHTInit & { readonly protocol: string; readonly clientMode: boolean }
}

export const publicNodeDefaults = (proxy?: ProxyAccess) => ({
  // Override the default user agent, which reveals the runtime and its version.
  nodeInfo: { userAgent: 'js-libp2p' },
  transports: [proxy === undefined ? tcp() : tcpWithProxyFallback(proxy)],
  connectionEncrypters: [noise()],
  streamMuxers: [createYamux()],
  connectionMonitor: { enabled: false },
})

export async function startPublicNode({
  dht,
  proxy,
  ...options
}: PublicNodeOptions): Promise<Libp2p<Services>> {
  return await createLibp2p<Services>({
    ...options,
    ...publicNodeDefaults(proxy),
    services: {
      // DHT clients run libp2p's identify protocol explicitly after dialling. Do not also run it automatically for
      // them, because a server rejects a second concurrent identify request.
      identify: identify({ runOnConnectionOpen: !dht.clientMode }),
      ping: ping(),
      ownAddresses: ({ addressManager }) => addressManager,
      // Keep peers' private IP addresses, which kad-dht drops by default. A DHT on a company network needs them.
      dht: kadDHT({ ...dht, peerInfoMapper: passthroughMapper }),
    },
  })
}
