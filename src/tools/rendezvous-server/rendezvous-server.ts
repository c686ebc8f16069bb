/** Implements `muster rendezvous`: a standalone DHT server and a relay. It has no token and never dials out. */

import { randomBytes } from 'node:crypto'
import { mkdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import type { PrivateKey } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import type { NodeId } from '../../core/base/ids.ts'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import {
  dialableAddresses,
  ipOf,
  parseAddress,
  withChosenPort,
} from '../../host/net/p2p/addresses/addresses.ts'
import { listenError } from '../../host/net/p2p/addresses/listen-error.ts'
import { confirmedListenAddresses } from '../../host/net/p2p/addresses/local-addresses.ts'
import { startPublicNode } from '../../host/net/rendezvous/public-node.ts'
import { readStateFileIfExists } from '../../host/state/store.ts'
import { toStoreError } from '../../host/state/store-errors.ts'
import { createLimitReporter, type Limits } from './limits.ts'
import { RelayQuotas } from './quotas.ts'
import { serveRelayGroups } from './relay-group-server.ts'
import { serveRemoteRelay } from './remote-listener.ts'
import { RendezvousStore } from './rendezvous-store.ts'

/** The default port, which is the one that most nodes of the public DHT use. */
const RENDEZVOUS_PORT = 4001
/** How long DHT entries are kept. Each entry is valid for one day, and the second day allows for clock skew. */
const DHT_ENTRY_TTL_MS = 48 * 60 * 60_000
/** How many connections the server allows for DHT lookups, in addition to one connection per registered machine. */
const LOOKUP_CONNECTIONS_MAX = 200
/** The limit on new connections per second from one IP address, enough for a rack that boots behind one NAT. */
const NEW_CONNECTIONS_PER_SECOND_MAX = 50

export interface RendezvousServer {
  addresses(): Multiaddr[]
  /** Starts relaying operators' connections, on `port` of each listen address. Rejects if the port is unavailable. */
  relayRemoteApi(port: number): Promise<void>
  stop(): Promise<void>
}

export async function startRendezvousServer(options: {
  readonly state: string
  readonly listen: readonly string[]
  readonly protocol: string
  readonly limits: Limits
  readonly operators?: readonly NodeId[]
  warn(message: string): void
}): Promise<RendezvousServer> {
  const { limits, operators = [] } = options
  const policy = {
    limits,
    operators,
    quotas: new RelayQuotas(limits),
    reportLimit: createLimitReporter(limits, options.warn),
  }

  const listen = options.listen.map((address) => parseAddress(address, RENDEZVOUS_PORT))
  const node = await startPublicNode({
    privateKey: await loadOrCreateServerKey(join(options.state, 'key')),
    addresses: { listen: listen.map(String) },
    datastore: new RendezvousStore(),
    peerStore: { maxAddressAge: DHT_ENTRY_TTL_MS, maxPeerAge: DHT_ENTRY_TTL_MS },
    connectionManager: {
      maxConnections: limits.maxMachines + LOOKUP_CONNECTIONS_MAX,
      inboundConnectionThreshold: NEW_CONNECTIONS_PER_SECOND_MAX,
      maxIncomingPendingConnections: NEW_CONNECTIONS_PER_SECOND_MAX,
      inboundUpgradeTimeout: 5_000,
      reconnectRetries: 0,
    },
    connectionGater: { denyDialPeer: () => true, denyDialMultiaddr: () => true },
    dht: {
      protocol: options.protocol,
      clientMode: false,
      maxInboundStreams: 8,
      reprovide: { validity: DHT_ENTRY_TTL_MS },
    },
  }).catch((error: unknown) => {
    throw listenError(error, listen)
  })

  const listeners = listen.map((listener) => withChosenPort(listener, confirmedListenAddresses(node)))
  const closeRelayGroups = await serveRelayGroups(node, listeners, policy)
  let closeRemoteRelay: (() => void) | undefined

  return {
    addresses: () => dialableAddresses(confirmedListenAddresses(node), () => false),
    relayRemoteApi: async (port) => {
      closeRemoteRelay = await serveRemoteRelay(
        listen.flatMap((address) => ipOf(address) ?? []),
        port,
        policy,
      )
    },
    stop: async () => {
      closeRemoteRelay?.()
      await closeRelayGroups()
      await node.stop()
    },
  }
}

/** Loads or creates the rendezvous server's key. The key is persisted because its peer ID is part of the address. */
async function loadOrCreateServerKey(path: string): Promise<PrivateKey> {
  try {
    const storedKey = await readStateFileIfExists(path)
    const keyHex =
      storedKey === null ? randomBytes(32).toString('hex') : Buffer.from(storedKey).toString('latin1').trim()
    if (!/^[0-9a-f]{64}$/.test(keyHex)) throw new Error('the file does not contain a key of 64 hex digits')

    if (storedKey === null) {
      await mkdir(dirname(path), { recursive: true, mode: 0o700 })
      await writeDurably(path, keyHex)
    }

    return await generateKeyPairFromSeed('Ed25519', Buffer.from(keyHex, 'hex'))
  } catch (error) {
    throw toStoreError(error, `cannot load or save the key of this rendezvous server in ${path}`)
  }
}
