/**
 * Connects briefly to an untrusted DHT (a "visit") to publish this machine's addresses and look up machines with the
 * same token. Each visit uses a temporary libp2p node outside the private network.
 */
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { PeerId, PrivateKey } from '@libp2p/interface'
import type { KadDHT } from '@libp2p/kad-dht'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { CID } from 'multiformats/cid'
import * as raw from 'multiformats/codecs/raw'
import * as Digest from 'multiformats/hashes/digest'
import { sha256 } from 'multiformats/hashes/sha2'
import type { Variables } from '../../base/outbound/settings.ts'
import { ipOf, peerIdOf } from '../p2p/addresses/addresses.ts'
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'
import { dialFailure } from '../p2p/dialling/dial-failure.ts'
import {
  advertisedAddresses,
  DhtConnectionGater,
  filterDiscoveredAddresses,
  observedIps,
} from './address-filter.ts'
import { RELAY_GROUP_PROTOCOL } from './protocol.ts'
import type { ProxyAccess } from './proxy-transport.ts'
import { startPublicNode } from './public-node.ts'
import { groupByRendezvous } from './rendezvous-addresses.ts'

/**
 * The total timeout for publishing and looking up addresses in the DHT. It is long, because a query in the public DHT
 * contacts ten or more nodes, and some of them are unreachable.
 */
const VISIT_TIMEOUT_MS = 60_000
/** The dial timeout per address. A rendezvous server's addresses are tried one after another. */
const DIAL_TIMEOUT_MS = 5_000
const CONNECTION_LIMITS = {
  maxConnections: 100,
  reconnectRetries: 0,
  addressDialTimeout: DIAL_TIMEOUT_MS,
} as const
/**
 * Limits the results of a DHT lookup, because anyone who sees the lookup key can add any number of entries under it.
 */
const RESULTS_MAX = 256

export interface VisitOptions extends ProxyAccess {
  readonly protocol: string
  /** The temporary libp2p node's identity key, which authenticates this machine's DHT entry. */
  readonly key: PrivateKey
  /** This machine's identity keys for the adjacent days, whose entries are left out of the results. */
  readonly otherKeys: readonly PrivateKey[]
  /** The DHT key under which this machine publishes its addresses. */
  readonly publishKey: Uint8Array
  readonly lookupKeys: readonly Uint8Array[]
  readonly localAddresses: readonly Multiaddr[]
  readonly isClusterInternal: IsClusterInternal
  readonly signal: AbortSignal
}

export interface VisitResult {
  readonly statuses: readonly RendezvousStatus[]
  readonly observedIp: string | null
  /** The number of DHT nodes that stored this machine's addresses. */
  readonly storedCount: number
  readonly discovered: readonly (readonly string[])[]
}

export interface RendezvousStatus extends ContactResult {
  readonly address: string
}

interface ContactResult {
  readonly failure: string | null
  readonly observedIp: string | null
  readonly canRelay: boolean
}

export async function visitDht(options: VisitOptions): Promise<VisitResult> {
  const { isClusterInternal, localAddresses } = options
  const signal = AbortSignal.any([options.signal, AbortSignal.timeout(VISIT_TIMEOUT_MS)])
  const gate = new DhtConnectionGater(options.rendezvous, isClusterInternal)

  // The addresses that libp2p announces. The list is filled only while the DHT provider record is built, so that
  // libp2p's identify protocol never sends them. go-libp2p servers forget an address after 15 minutes if they learned
  // it through identify, and this machine republishes only once an hour.
  let announcedAddresses: readonly Multiaddr[] = []
  const node = await startPublicNode({
    privateKey: options.key,
    proxy: options,
    addresses: { announceFilter: () => [...announcedAddresses] },
    connectionManager: CONNECTION_LIMITS,
    connectionGater: gate,
    dht: { protocol: options.protocol, clientMode: true, initialQuerySelfInterval: 0 },
  })

  try {
    const statuses = await contactAll(node, options.rendezvous, options.protocol, signal)
    if (statuses.every(({ failure }) => failure !== null)) {
      return { statuses, observedIp: null, storedCount: 0, discovered: [] }
    }

    const observedIpByServer = new Map(
      statuses.map((status) => [peerIdOf(multiaddr(status.address)), status.observedIp]),
    )
    const observed = observedIps([...observedIpByServer.values()].flatMap((ip) => ip ?? []))
    const { observedIp } = observed
    gate.open(observedIp)
    const advertised = advertisedAddresses(localAddresses, observed)

    // Publish our addresses in the DHT before looking up other machines. If two machines start at the same time, at
    // least one of them then finds the other.
    announcedAddresses = advertised
    const publishing =
      advertised.length === 0 ? 0 : publishProviderRecord(node.services.dht, options.publishKey, signal)
    // Our addresses are now in the DHT record, so hide them from libp2p again. libp2p would otherwise also send them in
    // its identify protocol, and DHT servers forget addresses learned that way after 15 minutes.
    announcedAddresses = []
    const storedCount = await publishing

    const localPeerIds = [options.key, ...options.otherKeys].map(peerIdFromPrivateKey)
    const answers = await Promise.all(
      options.lookupKeys.map((dhtKey) => findProviders(node.services.dht, dhtKey, localPeerIds, signal)),
    )

    const advertisedTexts = new Set(advertised.map(String))
    const dialable = answers
      .flat()
      .map((addresses) =>
        filterDiscoveredAddresses(addresses, observedIp, isClusterInternal).filter(
          (address) => !advertisedTexts.has(address),
        ),
      )
      .filter((addresses) => addresses.length > 0)
    const uniqueResults = new Map(dialable.map((addresses) => [addresses.join(), addresses]))
    return {
      statuses,
      observedIp,
      storedCount,
      discovered: [...uniqueResults.values()].slice(0, RESULTS_MAX),
    }
  } finally {
    await node.stop()
  }
}

export async function testRendezvous(
  rendezvous: readonly string[],
  protocol: string,
  env: Variables = {},
): Promise<readonly RendezvousStatus[]> {
  const node = await startPublicNode({
    privateKey: await generateKeyPair('Ed25519'),
    proxy: { rendezvous, env },
    connectionManager: CONNECTION_LIMITS,
    connectionGater: new DhtConnectionGater(rendezvous, () => false),
    dht: { protocol, clientMode: true },
  })
  try {
    return await contactAll(node, rendezvous, protocol, AbortSignal.timeout(VISIT_TIMEOUT_MS))
  } finally {
    await node.stop()
  }
}

type PublicNode = Awaited<ReturnType<typeof startPublicNode>>

async function contactAll(
  node: PublicNode,
  rendezvous: readonly string[],
  protocol: string,
  signal: AbortSignal,
): Promise<RendezvousStatus[]> {
  const answers = [...groupByRendezvous(rendezvous).values()].map(async (addresses) => {
    const answer = await contact(node, addresses, protocol, signal)
    return addresses.map((address): RendezvousStatus => ({ address: address.toString(), ...answer }))
  })
  return (await Promise.all(answers)).flat()
}

/**
 * Connects to one rendezvous server, and uses libp2p's identify protocol to learn its protocols and the IP at which it
 * sees us. The server's addresses are dialled in one call. Separate dials would cause concurrent identify requests,
 * which the server rejects.
 */
async function contact(
  node: PublicNode,
  addresses: readonly Multiaddr[],
  protocol: string,
  signal: AbortSignal,
): Promise<ContactResult> {
  try {
    const timeout = AbortSignal.any([signal, AbortSignal.timeout(DIAL_TIMEOUT_MS * (addresses.length + 1))])
    const connection = await node.dial([...addresses], { signal: timeout })
    const { protocols, observedAddr } = await node.services.identify.identify(connection, {
      signal: timeout,
    })

    const failure = protocols.includes(protocol) ? null : `it does not serve the DHT ${protocol}`
    const observedIp = observedAddr === undefined ? null : ipOf(observedAddr)
    return { failure, observedIp, canRelay: protocols.includes(RELAY_GROUP_PROTOCOL) }
  } catch (error) {
    const { kind, text } = dialFailure(error)
    // A server that closes the connection may have reached its limit: public DHT servers accept only eight connections
    // per client IP. The error message therefore names that cause too.
    const refusedText =
      'it closed the connection: it is not a libp2p server, or has too many connections from this address'
    const failure = kind === 'refused' ? refusedText : text
    return { failure, observedIp: null, canRelay: false }
  }
}

/** Wraps a DHT key in a CID. The key is already a hash, so it is used directly as the digest. */
const toCid = (dhtKey: Uint8Array): CID => CID.createV1(raw.code, Digest.create(sha256.code, dhtKey))

async function publishProviderRecord(dht: KadDHT, dhtKey: Uint8Array, signal: AbortSignal): Promise<number> {
  let storedCount = 0
  try {
    for await (const event of dht.provide(toCid(dhtKey), { signal })) {
      if (event.name === 'PEER_RESPONSE' && event.messageName === 'ADD_PROVIDER') storedCount += 1
    }
  } catch {
    // Publishing to the DHT timed out. Return the number of DHT nodes that have stored the record so far.
  }
  return storedCount
}

async function findProviders(
  dht: KadDHT,
  dhtKey: Uint8Array,
  localPeerIds: readonly PeerId[],
  signal: AbortSignal,
): Promise<(readonly Multiaddr[])[]> {
  const providerAddresses: (readonly Multiaddr[])[] = []
  try {
    for await (const event of dht.findProviders(toCid(dhtKey), { signal })) {
      if (event.name === 'PROVIDER') {
        for (const { id, multiaddrs } of event.providers) {
          if (!localPeerIds.some((self) => id.equals(self))) providerAddresses.push(multiaddrs)
        }
      }
    }
  } catch {
    // The DHT lookup timed out. Return the addresses that were found so far.
  }
  return providerAddresses
}
