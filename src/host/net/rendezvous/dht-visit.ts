/**
 * One visit to a DHT of strangers: publishes this machine's addresses, and looks up others with the same
 * token. Its libp2p node lives as long, outside the private swarm.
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
import { ipOf, peerIdOf } from '../p2p/addresses/addresses.ts'
import type { IsClusterInternal } from '../p2p/addresses/cluster-internal.ts'
import { dialFailure } from '../p2p/dialling/dial-failure.ts'
import { advertisedAddresses, DhtConnectionGater, observedIps, usefulAddresses } from './address-filter.ts'
import { ROOM_PROTOCOL } from './protocol.ts'
import { startPublicNode } from './public-node.ts'
import { groupByRendezvous } from './rendezvous-addresses.ts'

/** The public DHT's queries pass ten machines or more, some silent. */
const VISIT_MS = 60_000
/** One rendezvous' addresses are tried in turn. */
const DIAL_MS = 5_000
const DIALS = { maxConnections: 100, reconnectRetries: 0, addressDialTimeout: DIAL_MS } as const
/** Who sees the day's key can add any number. */
const FOUND_MAX = 256

export interface VisitOptions {
  readonly rendezvous: readonly string[]
  readonly protocol: string
  /** Proves that an entry is this machine's. */
  readonly key: PrivateKey
  readonly former: readonly PrivateKey[]
  /** This machine's key in the DHT. */
  readonly place: Uint8Array
  readonly places: readonly Uint8Array[]
  readonly own: readonly Multiaddr[]
  readonly isInside: IsClusterInternal
  readonly signal: AbortSignal
}

export interface VisitResult {
  readonly statuses: readonly RendezvousStatus[]
  readonly seen: string | null
  /** How many machines store this one's addresses. */
  readonly keepers: number
  readonly found: readonly (readonly string[])[]
}

export interface RendezvousStatus extends ContactResult {
  readonly address: string
}

interface ContactResult {
  readonly fault: string | null
  readonly seen: string | null
  readonly relays: boolean
}

export async function visitDht(order: VisitOptions): Promise<VisitResult> {
  const { isInside, own } = order
  const signal = AbortSignal.any([order.signal, AbortSignal.timeout(VISIT_MS)])
  const gate = new DhtConnectionGater(order.rendezvous, isInside)
  // Only for the record. Go servers forget what identify tells after 15 minutes, and with it the record's
  // addresses: newcomers would find nobody for the rest of the hour.
  let forRecord: readonly Multiaddr[] = []
  const node = await startPublicNode({
    privateKey: order.key,
    addresses: { announceFilter: () => [...forRecord] },
    connectionManager: DIALS,
    connectionGater: gate,
    dht: { protocol: order.protocol, clientMode: true, initialQuerySelfInterval: 0 },
  })
  try {
    const statuses = await contactAll(node, order.rendezvous, order.protocol, signal)
    if (statuses.every(({ fault }) => fault !== null)) return { statuses, seen: null, keepers: 0, found: [] }
    const views = new Map(statuses.map((status) => [peerIdOf(multiaddr(status.address)), status.seen]))
    const outside = observedIps([...views.values()].flatMap((ip) => ip ?? []))
    const { seen } = outside
    gate.open(seen)
    const told = advertisedAddresses(own, outside)
    // First, so that of two who come together at least one finds the other.
    forRecord = told
    const provided = told.length === 0 ? 0 : provide(node.services.dht, order.place, signal)
    // The DHT has made its record by now.
    forRecord = []
    const keepers = await provided
    const selves = [order.key, ...order.former].map(peerIdFromPrivateKey)
    const answers = await Promise.all(
      order.places.map((place) => providers(node.services.dht, place, selves, signal)),
    )
    const ours = new Set(told.map(String))
    const useful = answers
      .flat()
      .map((theirs) => usefulAddresses(theirs, seen, isInside).filter((address) => !ours.has(address)))
      .filter((theirs) => theirs.length > 0)
    const found = new Map(useful.map((theirs) => [theirs.join(), theirs]))
    return { statuses, seen, keepers, found: [...found.values()].slice(0, FOUND_MAX) }
  } finally {
    await node.stop()
  }
}

export async function testRendezvous(
  rendezvous: readonly string[],
  protocol: string,
): Promise<readonly RendezvousStatus[]> {
  const node = await startPublicNode({
    privateKey: await generateKeyPair('Ed25519'),
    connectionManager: DIALS,
    connectionGater: new DhtConnectionGater(rendezvous, () => false),
    dht: { protocol, clientMode: true },
  })
  try {
    return await contactAll(node, rendezvous, protocol, AbortSignal.timeout(VISIT_MS))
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

/** @param addresses of one rendezvous, which takes one such request at a time */
async function contact(
  node: PublicNode,
  addresses: readonly Multiaddr[],
  protocol: string,
  signal: AbortSignal,
): Promise<ContactResult> {
  try {
    const timeout = AbortSignal.any([signal, AbortSignal.timeout(DIAL_MS * (addresses.length + 1))])
    const connection = await node.dial([...addresses], { signal: timeout })
    const { protocols, observedAddr } = await node.services.identify.identify(connection, {
      signal: timeout,
    })
    const fault = protocols.includes(protocol) ? null : `it does not serve the DHT ${protocol}`
    const seen = observedAddr === undefined ? null : ipOf(observedAddr)
    return { fault, seen, relays: protocols.includes(ROOM_PROTOCOL) }
  } catch (error) {
    const { kind, text } = dialFailure(error)
    // Servers of the public DHT take eight visitors at a time from one address, fewer than a rack has.
    const busy =
      'it closed the connection: it is not a libp2p server, or has too many connections from this address'
    const fault = kind === 'refused' ? busy : text
    return { fault, seen: null, relays: false }
  }
}

/** The key is itself the hash by which the DHT sorts. */
const cidOf = (place: Uint8Array): CID => CID.createV1(raw.code, Digest.create(sha256.code, place))

async function provide(dht: KadDHT, place: Uint8Array, signal: AbortSignal): Promise<number> {
  let keepers = 0
  try {
    for await (const event of dht.provide(cidOf(place), { signal }))
      if (event.name === 'PEER_RESPONSE' && event.messageName === 'ADD_PROVIDER') keepers += 1
  } catch {
    // Timed out: those that stored it have it.
  }
  return keepers
}

async function providers(
  dht: KadDHT,
  place: Uint8Array,
  selves: readonly PeerId[],
  signal: AbortSignal,
): Promise<(readonly Multiaddr[])[]> {
  const found: (readonly Multiaddr[])[] = []
  try {
    for await (const event of dht.findProviders(cidOf(place), { signal }))
      if (event.name === 'PROVIDER')
        for (const { id, multiaddrs } of event.providers)
          if (!selves.some((self) => id.equals(self))) found.push(multiaddrs)
  } catch {
    // Timed out: what was found is the answer.
  }
  return found
}
