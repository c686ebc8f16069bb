/**
 * The server behind `muster rendezvous`: a DHT server that knows no others, and a relay (room-server.ts). It
 * has no token, and dials nobody.
 */
import { join } from 'node:path'
import type { Multiaddr } from '@multiformats/multiaddr'
import { dialableAddresses, parseAddress, withChosenPort } from '../../host/net/p2p/addresses/addresses.ts'
import { listenError } from '../../host/net/p2p/addresses/listen-error.ts'
import { ownAddresses } from '../../host/net/p2p/addresses/own-addresses.ts'
import { startPublicNode } from '../../host/net/rendezvous/public-node.ts'
import { RendezvousStore } from './rendezvous-store.ts'
import { serveRooms } from './room-server.ts'
import { loadOrCreateServerKey } from './server-key.ts'

/** As most nodes of the public DHT. */
const RENDEZVOUS_PORT = 4001
/** Entries are for one day, and clocks differ. */
const KEPT_MS = 48 * 60 * 60_000
/** Closes the least active. A visit takes seconds, a room session stays. */
const CONNECTIONS_MAX = 500
/** From one IP in a second, as a whole rack behind one router boots. */
const NEW_MAX = 50

export interface RendezvousServer {
  addresses(): Multiaddr[]
  stop(): Promise<void>
}

export async function startRendezvousServer(options: {
  readonly state: string
  readonly listen: readonly string[]
  readonly protocol: string
}): Promise<RendezvousServer> {
  const listen = options.listen.map((text) => parseAddress(text, RENDEZVOUS_PORT))
  const node = await startPublicNode({
    privateKey: await loadOrCreateServerKey(join(options.state, 'key')),
    addresses: { listen: listen.map(String) },
    datastore: new RendezvousStore(),
    peerStore: { maxAddressAge: KEPT_MS, maxPeerAge: KEPT_MS },
    connectionManager: {
      maxConnections: CONNECTIONS_MAX,
      inboundConnectionThreshold: NEW_MAX,
      maxIncomingPendingConnections: NEW_MAX,
      inboundUpgradeTimeout: 5_000,
      reconnectRetries: 0,
    },
    connectionGater: { denyDialPeer: () => true, denyDialMultiaddr: () => true },
    dht: {
      protocol: options.protocol,
      clientMode: false,
      maxInboundStreams: 8,
      reprovide: { validity: KEPT_MS },
    },
  }).catch((error: unknown) => {
    throw listenError(error, listen)
  })
  const places = listen.map((place) => withChosenPort(place, ownAddresses(node)))
  const closeTables = await serveRooms(node, places)
  return {
    addresses: () => dialableAddresses(ownAddresses(node), () => false),
    stop: async () => {
      await closeTables()
      await node.stop()
    },
  }
}
