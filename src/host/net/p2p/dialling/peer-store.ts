/** Stores peer addresses that come from the configuration, from disk and from other peers. */
import type { Multiaddr } from '@multiformats/multiaddr'
import { ipOf, isOnLocalNetwork, peerIdOf, readMultiaddr, withoutPeerId } from '../addresses/addresses.ts'
import type { IsClusterInternal } from '../addresses/cluster-internal.ts'
import type { DialFailure } from './dial-failure.ts'

/** Bounds the peer store, because anyone with the token can announce any number of peers. */
const PEERS_MAX = 4_096
const ADDRESSES_MAX = 16
const UNSEEN_PEER_TTL_MS = 10 * 60_000
const SEEN_PEER_TTL_MS = 24 * 60 * 60_000
const REMEMBERED_PEERS_MAX = 256
export const CONNECTION_REQUEST_TTL_MS = 5 * 60_000

interface StoredAddress {
  readonly address: Multiaddr
  /** When the last dial of this address failed, or 0 if it succeeded or was never attempted. */
  failedAt: number
  announcedAt: number
}

export interface StoredPeer {
  /** The libp2p peer ID. Null if the user configured only an address and no connection to it has succeeded yet. */
  peer: string | null
  /** The address as configured, or null for a discovered peer. Configured addresses are retried forever. */
  readonly configuredAs: string | null
  readonly addresses: Map<string, StoredAddress>
  /** The address at which this machine last reached the peer. */
  provenAddress: string | null
  isDialling: boolean
  nextDialAt: number
  connectedAt: number
  /** When the peer became disconnected. Connections that last less than 5 s do not reset this time. */
  absentSince: number
  /** Until this time, a connection to the peer is wanted even if this node already has enough connections. */
  requestedUntil: number
  /** When the peer was last connected. For a peer loaded from disk, this is the daemon's start time. */
  seenAt: number | null
  failure: DialFailure | null
  /** The IP addresses to which the host name resolved at the last failed dial. */
  resolvedIps: readonly string[]
  failingSince: Date | null
}

export interface KnownPeer {
  readonly id: string
  readonly addresses: readonly string[]
}

export class PeerStore {
  readonly #self: string
  readonly #isConnected: (peer: string) => boolean
  readonly #isClusterInternal: IsClusterInternal
  readonly #targets = new Map<string, StoredPeer>()

  constructor(self: string, isConnected: (peer: string) => boolean, isClusterInternal: IsClusterInternal) {
    this.#self = self
    this.#isConnected = isConnected
    this.#isClusterInternal = isClusterInternal
  }

  all(): StoredPeer[] {
    return [...this.#targets.values()]
  }

  entriesOf(peer: string): StoredPeer[] {
    return this.all().filter((target) => target.peer === peer)
  }

  isConnected({ peer }: StoredPeer): boolean {
    return peer !== null && (peer === this.#self || this.#isConnected(peer))
  }

  /** Whether the same host is connected by another address, such as by IPv4 when its IPv6 is unreachable. */
  isHostConnected(target: StoredPeer): boolean {
    const hosts = hostsOf(target)
    return this.all().some(
      (other) =>
        other.peer !== this.#self &&
        this.isConnected(other) &&
        [...other.addresses.values()].some(({ address }) => hosts.has(hostOfAddress(address))),
    )
  }

  addConfigured(text: string, address: Multiaddr): void {
    const target = this.#createPeer(`written ${text}`, peerIdOf(address), text)
    const bareAddress = withoutPeerId(address)
    target.addresses.set(bareAddress.toString(), {
      address: bareAddress,
      failedAt: 0,
      announcedAt: performance.now(),
    })
  }

  /**
   * Stores a peer's addresses. `isNew` says whether any was unknown. Returns null if none is dialable, or the peer is
   * this machine.
   */
  learn(
    peer: string,
    texts: readonly string[],
  ): { readonly target: StoredPeer; readonly isNew: boolean } | null {
    if (peer === this.#self) return null
    const addresses = texts.slice(0, ADDRESSES_MAX).flatMap((text) => this.#parseDialable(text) ?? [])
    if (addresses.length === 0) return null

    const target = this.#targets.get(peer) ?? this.#createPeer(peer, peer, null)
    if (this.#isConnected(peer)) target.seenAt = performance.now()

    const announcedAt = performance.now()
    let isNew = false
    for (const address of addresses) {
      const existing = target.addresses.get(address.toString())
      isNew ||= existing === undefined
      if (existing === undefined) {
        target.addresses.set(address.toString(), { address, failedAt: 0, announcedAt })
      } else {
        existing.announcedAt = announcedAt
      }
    }

    for (const oldAddress of addressesByRecency(target).slice(ADDRESSES_MAX)) {
      target.addresses.delete(oldAddress)
    }
    return { target, isNew }
  }

  /** Keeps an address at which the peer was reached, even if the peer does not announce it, as is common behind NAT. */
  markProven(peer: string, address: string): void {
    const target = this.#targets.get(peer)
    if (target?.addresses.has(address) === true) target.provenAddress = address
  }

  /** Requests a connection to a peer until the given time. The peer needs no known address, as a relay may reach it. */
  requestConnection(peer: string, until: number): readonly StoredPeer[] {
    if (peer === this.#self) return []
    const existingTargets = this.entriesOf(peer)
    const requestedTargets =
      existingTargets.length > 0 ? existingTargets : [this.#createPeer(peer, peer, null)]
    for (const target of requestedTargets) target.requestedUntil = until
    return requestedTargets
  }

  forgetExpired(now: number): void {
    for (const [key, target] of this.#targets) {
      if (target.configuredAs !== null || target.isDialling || this.isConnected(target)) continue
      const ttlMs = target.seenAt === null ? UNSEEN_PEER_TTL_MS : SEEN_PEER_TTL_MS
      if (now - target.absentSince > ttlMs && target.requestedUntil < now) this.#targets.delete(key)
    }
  }

  knownPeers(): KnownPeer[] {
    const peersById = new Map<string, { readonly seenAt: number; readonly addresses: string[] }>()
    for (const target of this.all()) {
      const { peer, seenAt } = target
      if (peer === null || peer === this.#self || seenAt === null) continue
      const earlierAddresses = peersById.get(peer)?.addresses ?? []
      const mergedAddresses = [...new Set([...earlierAddresses, ...addressesByRecency(target)])]
      peersById.set(peer, {
        seenAt: this.#isConnected(peer) ? Number.POSITIVE_INFINITY : seenAt,
        addresses: mergedAddresses,
      })
    }

    return [...peersById]
      .sort(([, a], [, b]) => (a.seenAt === b.seenAt ? 0 : b.seenAt - a.seenAt))
      .slice(0, REMEMBERED_PEERS_MAX)
      .map(([id, { addresses }]) => ({ id, addresses }))
  }

  #parseDialable(text: string): Multiaddr | null {
    const address = readMultiaddr(text)
    return address === null || this.#isClusterInternal(ipOf(address) ?? '') ? null : withoutPeerId(address)
  }

  #createPeer(key: string, peer: string | null, configuredAs: string | null): StoredPeer {
    if (this.#targets.size >= PEERS_MAX) this.#evictOne()
    const now = performance.now()
    const target: StoredPeer = {
      peer,
      configuredAs,
      addresses: new Map(),
      provenAddress: null,
      isDialling: false,
      nextDialAt: Number.POSITIVE_INFINITY,
      connectedAt: now,
      absentSince: now,
      requestedUntil: 0,
      seenAt: null,
      failure: null,
      resolvedIps: [],
      failingSince: null,
    }

    if (configuredAs !== null) target.nextDialAt = now
    this.#targets.set(key, target)
    return target
  }

  #evictOne(): void {
    const expendable = [...this.#targets].filter(
      ([, target]) => target.configuredAs === null && !this.isConnected(target),
    )
    const [key] = expendable.find(([, target]) => target.seenAt === null) ?? expendable[0] ?? []
    if (key !== undefined) this.#targets.delete(key)
  }
}

/**
 * Orders a peer's addresses for dialling. Addresses that never failed or failed longest ago come first. Ties go to the
 * last working address and local subnets, then to the newest, because many ISPs renumber a site every night.
 */
export function dialOrder(target: StoredPeer): Multiaddr[] {
  const byRecency = addressesByRecency(target)
  return [...target.addresses]
    .map(([text, entry]) => ({
      ...entry,
      isFar: text !== target.provenAddress && !isOnLocalNetwork(ipOf(entry.address) ?? ''),
      rank: byRecency.indexOf(text),
    }))
    .sort((a, b) => a.failedAt - b.failedAt || Number(a.isFar) - Number(b.isFar) || a.rank - b.rank)
    .map(({ address }) => address)
}

/** Lists a peer's addresses: the one that last worked first, and then the most recently announced. */
const addressesByRecency = ({ addresses, provenAddress }: StoredPeer): string[] =>
  [...addresses]
    .sort(
      ([a, { announcedAt }], [b, other]) =>
        Number(b === provenAddress) - Number(a === provenAddress) || other.announcedAt - announcedAt,
    )
    .map(([text]) => text)

export const hostsOf = ({ addresses, resolvedIps }: StoredPeer): ReadonlySet<string> =>
  new Set([...[...addresses.values()].map(({ address }) => hostOfAddress(address)), ...resolvedIps])

const hostOfAddress = (address: Multiaddr): string => address.getComponents()[0]?.value ?? ''
