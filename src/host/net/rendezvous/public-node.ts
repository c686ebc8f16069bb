/** A libp2p node for strangers, outside the private swarm, and without the node's own key. */
import { noise } from '@chainsafe/libp2p-noise'
import { type Identify, identify } from '@libp2p/identify'
import type { Libp2p, PrivateKey } from '@libp2p/interface'
import { type KadDHT, type KadDHTInit, kadDHT, passthroughMapper } from '@libp2p/kad-dht'
import { type Ping, ping } from '@libp2p/ping'
import { tcp } from '@libp2p/tcp'
import { createLibp2p, type Libp2pOptions } from 'libp2p'
import type { AddressManager } from '../p2p/addresses/own-addresses.ts'
import { frugalYamux } from '../p2p/connections/yamux.ts'

interface Services extends Record<string, unknown> {
  readonly identify: Identify
  /** For peers that are new to the DHT's table. */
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
  readonly dht: KadDHTInit & { readonly protocol: string; readonly clientMode: boolean }
}

export const publicParts = () => ({
  // The default names the runtime and its versions.
  nodeInfo: { userAgent: 'js-libp2p' },
  transports: [tcp()],
  connectionEncrypters: [noise()],
  streamMuxers: [frugalYamux()],
  connectionMonitor: { enabled: false },
})

export async function startPublicNode({ dht, ...options }: PublicNodeOptions): Promise<Libp2p<Services>> {
  return await createLibp2p<Services>({
    ...options,
    ...publicParts(),
    services: {
      // The first machines answer one such request at a time, and a client sends its own.
      identify: identify({ runOnConnectionOpen: !dht.clientMode }),
      ping: ping(),
      ownAddresses: ({ addressManager }) => addressManager,
      // The default omits private addresses, by which a company's machines meet.
      dht: kadDHT({ ...dht, peerInfoMapper: passthroughMapper }),
    },
  })
}
