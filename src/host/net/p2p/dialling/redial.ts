/**
 * Redials lost peers, because libp2p dials only once. The backoff grows with the length of the outage: a peer that was
 * gone for a minute is found again within eight seconds.
 */
import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import type { Connection, Libp2p } from '@libp2p/interface'
import { shuffled } from '../../../base/shuffled.ts'
import { withoutPeerId } from '../addresses/addresses.ts'
import { HANDSHAKE_STARTED } from '../admission/handshake-tracker.ts'
import { TARGET_CONNECTIONS } from '../connections/connection-limit.ts'
import type { Connections } from '../connections/connections.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import { type AdaptivePolling, startAdaptivePolling } from './adaptive-polling.ts'
import { type DialFailure, dialFailure } from './dial-failure.ts'
import type { DialSlots } from './dial-slots.ts'
import {
  CONNECTION_REQUEST_TTL_MS,
  dialOrder,
  hostsOf,
  type KnownPeer,
  type PeerStore,
  type StoredPeer,
} from './peer-store.ts'

const ROUND_INTERVAL_MS = 250
/** How often to look for peers to redial while no dial is running or waiting for its time. */
const IDLE_ROUND_INTERVAL_MS = 5_000
const FORGET_INTERVAL_MS = 60_000
/** A connection that closes sooner than this counts as rejected and does not reset the backoff. */
const STABLE_AFTER_MS = 5_000
/** The timeout for dialling a peer. It allows for two addresses that drop packets and a slow handshake at a third. */
const DIAL_TIMEOUT_MS = 40_000
const BACKOFF_MIN_MS = 500
const BACKOFF_MAX_MS = 10_000
/** The maximum backoff for direct dials to a peer that is already connected through a relay. */
const RELAYED_BACKOFF_MAX_MS = 60_000
/** The redial delay as a fraction of the time for which the peer has been unreachable. */
const BACKOFF_RATIO = 1 / 8
/** The maximum redial backoff grows by this much per unreachable peer, which limits the total to two dials a second. */
const BACKOFF_PER_TARGET_MS = 500
/** The machine with the larger ID delays its dial, so that two machines do not dial each other simultaneously. */
const LARGER_ID_DELAY_MS = 400
/** With fewer peers than this, a machine connects to all of them even while handshakes are slow. */
const PACED_PEERS_MIN = 16
const CONCURRENT_UPGRADE_DIALS_MAX = 8
/**
 * How long to wait before redialling a configured peer address that turned out to be this machine's own. The address
 * may be a DNS name that later points to another machine.
 */
const SELF_REDIAL_DELAY_MS = 10 * 60_000

export interface FailingAddress {
  readonly configuredAs: string
  readonly peer: string | null
  readonly hosts: ReadonlySet<string>
  readonly since: Date
  readonly failure: DialFailure
}

export interface Redial {
  /** Adds addresses for a peer. `hasJustAnnounced` means that the peer has just announced itself, so dial it now. */
  addAddresses(
    peer: string,
    addresses: readonly string[],
    options?: { readonly hasJustAnnounced?: boolean },
  ): void
  remember(knownPeer: KnownPeer): void
  /** Requests a connection to the peer, even if this node already has enough connections. */
  requestConnection(peer: string): void
  begin(): void
  postpone(peer: string, ms: number): void
  failingAddresses(): FailingAddress[]
  stop(): void
}

interface RedialOptions extends Pick<NetworkCallbacks, 'count'> {
  readonly slots: DialSlots
  /** Whether this machine may still form a cluster, and has not heard of the peer through gossip. */
  isUnknown(peer: string): boolean
}

export function startRedial(
  node: Libp2p,
  connections: Connections,
  peerStore: PeerStore,
  options: RedialOptions,
): Redial {
  return new Redialler(node, connections, peerStore, options)
}

/** The public members are arrow functions, because callers pass them on as callbacks. */
class Redialler implements Redial {
  readonly #node: Libp2p
  readonly #connections: Connections
  readonly #peerStore: PeerStore
  readonly #options: RedialOptions
  readonly #self: string
  readonly #polling: AdaptivePolling
  #isRoundScheduled = false
  #lastForgetAt = performance.now()
  #isStopped = false

  constructor(node: Libp2p, connections: Connections, peerStore: PeerStore, options: RedialOptions) {
    this.#node = node
    this.#connections = connections
    this.#peerStore = peerStore
    this.#options = options
    this.#self = node.peerId.toString()

    this.#polling = startAdaptivePolling(() => this.#poll(), ROUND_INTERVAL_MS, IDLE_ROUND_INTERVAL_MS)
    connections.watch({
      opened: (peer) => this.#onConnected(peer),
      closed: (peer) => this.#onDisconnected(peer),
    })
  }

  readonly addAddresses: Redial['addAddresses'] = (peer, addresses, { hasJustAnnounced = false } = {}) => {
    if (this.#isStopped) return
    const learnt = this.#peerStore.learn(peer, addresses)
    if (learnt === null || !(learnt.isNew || hasJustAnnounced)) return

    // In a large network, most announcements come from peers that this machine has chosen not to dial.
    if (!learnt.isNew && isPassedOver(learnt.target, performance.now())) return

    if (hasJustAnnounced) learnt.target.failure = null
    this.#dialNoLaterThan(learnt.target, performance.now() + this.#tieBreakMs(peer))
    this.#dialSoon()
  }

  readonly remember = ({ id, addresses }: KnownPeer): void => {
    this.addAddresses(id, addresses)
    for (const target of this.#peerStore.entriesOf(id)) target.seenAt ??= performance.now()
  }

  readonly requestConnection = (peer: string): void => {
    const now = performance.now()
    for (const target of this.#peerStore.requestConnection(peer, now + CONNECTION_REQUEST_TTL_MS)) {
      // Dial the peer at once, unless its last dial failed. An unreachable peer keeps its backoff, however often
      // callers ask for a connection.
      if (target.failure === null) this.#dialNoLaterThan(target, now)
    }
    this.#dialSoon()
  }

  readonly begin = (): void => this.#polling.wake()

  readonly postpone = (peer: string, delayMs: number): void => {
    for (const target of this.#peerStore.entriesOf(peer)) target.nextDialAt = performance.now() + delayMs
  }

  readonly failingAddresses = (): FailingAddress[] =>
    this.#peerStore.all().flatMap((target) => {
      const { configuredAs, failure, failingSince: since } = target
      if (configuredAs === null || failure === null || since === null) return []
      if (this.#peerStore.isConnected(target)) return []
      if (failure.kind === 'unreachable' && this.#peerStore.isHostConnected(target)) return []
      return [{ configuredAs, peer: target.peer, hosts: hostsOf(target), since, failure }]
    })

  readonly stop = (): void => {
    this.#isStopped = true
    this.#polling.stop()
  }

  /** Runs one round, and returns whether a dial is running or will become due. */
  #poll(): boolean {
    const now = performance.now()
    this.#dialDuePeers()
    this.#forgetExpiredPeers()
    return this.#peerStore
      .all()
      .some((target) => target.addresses.size > 0 && !isPassedOver(target, now) && !this.#isReached(target))
  }

  /**
   * Dials once the waiting announcements have been read. Machines that start together would otherwise all dial the
   * machine that announced itself first.
   */
  #dialSoon(): void {
    if (this.#isRoundScheduled) return
    this.#isRoundScheduled = true
    setImmediate(() => {
      this.#isRoundScheduled = false
      if (!this.#isStopped) this.#dialDuePeers()
    })
  }

  #dialDuePeers(): void {
    const now = performance.now()
    const { slots } = this.#options
    if (!slots.hasFreeSlot(now)) return

    const targets = this.#peerStore.all()
    const dueTargets = targets.filter(
      ({ isDialling, nextDialAt, addresses }) => !isDialling && nextDialAt <= now && addresses.size > 0,
    )
    // Also redial configured peer addresses that led to this machine itself last time, because a DNS name may now point
    // to another machine.
    for (const target of dueTargets) if (target.peer === this.#self) target.peer = null

    const isPaced = targets.length >= PACED_PEERS_MIN
    const connectedCount = this.#connections.peers().length
    const targetConnections = isPaced ? slots.targetConnections(connectedCount, now) : TARGET_CONNECTIONS

    // One connection brings news of many unknown peers, so an overloaded machine tries them one at a time.
    const isUnknown = ({ peer }: StoredPeer): boolean => peer !== null && this.#options.isUnknown(peer)
    const isMeeting = (target: StoredPeer): boolean =>
      target.isDialling && target.failure === null && isUnknown(target)
    const freeUnknownSlots =
      isPaced && slots.isPaused(now) ? Number(!targets.some(isMeeting)) : targets.length

    const unreachedTargets = dueTargets.filter((target) => !this.#isReached(target))
    const chosenTargets = choosePeers(unreachedTargets, {
      freeSlots: targetConnections - connectedCount - slots.activeDials,
      freeUnknownSlots,
      freeUpgradeSlots: CONCURRENT_UPGRADE_DIALS_MAX - slots.activeDials,
      isRelayed: (target) => this.#peerStore.isConnected(target),
      isUnknown,
      now,
    })

    for (const target of chosenTargets) if (slots.take(target, now)) void this.#dial(target)
  }

  #forgetExpiredPeers(): void {
    const now = performance.now()
    if (now - this.#lastForgetAt < FORGET_INTERVAL_MS) return
    this.#lastForgetAt = now
    this.#peerStore.forgetExpired(now)
  }

  async #dial(target: StoredPeer): Promise<void> {
    target.isDialling = true
    this.#polling.wake()
    // A peer may have waited long for its first dial, which must not count as absence.
    if (target.seenAt === null && target.failingSince === null) target.absentSince = performance.now()

    let isConnected = false
    try {
      recordDialSuccess(target, await this.#dialAddresses(target))
      isConnected = true
    } catch (error) {
      if (!this.#isStopped) this.#recordDialFailure(target, dialFailure(error))
    }

    target.isDialling = false
    this.#options.slots.release(target, isConnected, performance.now())
    this.#dialSoon()
  }

  async #dialAddresses(target: StoredPeer): Promise<Connection> {
    const options = {
      signal: AbortSignal.timeout(DIAL_TIMEOUT_MS),
      onProgress: ({ type }: { readonly type: string }): void => {
        if (type === HANDSHAKE_STARTED) this.#options.slots.recordHandshakeStart(target, performance.now())
      },
    }
    // When dialling a configured address, accept any peer ID, because reinstalling a machine changes its ID.
    if (target.peer === null || target.configuredAs !== null) {
      return await this.#node.dial(dialOrder(target), options)
    }

    // Skip peer addresses that this machine also has, such as Docker's 172.17.0.1, because it would dial itself.
    const localAddresses = new Set(
      this.#node.getMultiaddrs().map((address) => withoutPeerId(address).toString()),
    )
    const remoteAddresses = dialOrder(target).filter((address) => !localAddresses.has(address.toString()))
    if (remoteAddresses.length === 0) throw new Error('all its addresses are addresses of this machine too')

    return await this.#node.dial(
      remoteAddresses.map((address) => address.encapsulate(`/p2p/${target.peer}`)),
      options,
    )
  }

  #recordDialFailure(target: StoredPeer, failure: DialFailure): void {
    const now = performance.now()
    if (failure.kind === 'self' && target.configuredAs !== null) {
      target.peer = this.#self
      target.nextDialAt = now + SELF_REDIAL_DELAY_MS
      return
    }

    this.#options.count('network.dial.failed', { kind: failure.kind })
    // The dial may have timed out before it reached the peer's last addresses. Give those addresses slightly older
    // failure times, so that the next dial tries them first.
    dialOrder(target).forEach((address, i) => {
      const entry = target.addresses.get(address.toString())
      if (entry !== undefined) entry.failedAt = now - i
    })

    target.failure = failure
    target.failingSince ??= new Date()
    target.nextDialAt = now + this.#backoffMs(target, now)
    if (target.configuredAs !== null) void resolveHostNames(target)
  }

  #onConnected(peer: string): void {
    const now = performance.now()
    for (const target of this.#peerStore.entriesOf(peer)) {
      target.seenAt = now
      target.connectedAt = now
      target.failure = null
      target.failingSince = null
    }
    if (this.#connections.peers().length > 1) return

    // This machine had no connections until now, so a network outage has probably just ended. Redial all other peers
    // soon instead of waiting for their backoff.
    for (const target of this.#peerStore.all()) {
      if (!this.#peerStore.isConnected(target)) {
        this.#dialNoLaterThan(target, now + Math.random() * BACKOFF_MIN_MS)
      }
    }
  }

  #onDisconnected(peer: string): void {
    const now = performance.now()
    for (const target of this.#peerStore.entriesOf(peer)) {
      target.seenAt = now
      const isShortLived = now - target.connectedAt < STABLE_AFTER_MS
      if (!isShortLived) target.absentSince = now

      const delayMs = isShortLived
        ? this.#backoffMs(target, now)
        : this.#tieBreakMs(peer) + Math.random() * 100
      if (target.nextDialAt <= now) target.nextDialAt = now + delayMs
    }
    this.#polling.wake()
  }

  #dialNoLaterThan(target: StoredPeer, deadline: number): void {
    target.nextDialAt = Math.min(target.nextDialAt, deadline)
    this.#polling.wake()
  }

  #tieBreakMs(peer: string): number {
    return this.#self < peer ? 0 : LARGER_ID_DELAY_MS
  }

  /** Whether the target needs no dial, because it is connected directly or is this machine. */
  #isReached({ peer }: StoredPeer): boolean {
    return peer !== null && (peer === this.#self || this.#connections.directConnectionTo(peer) !== null)
  }

  /** Returns the delay until the next dial, with jitter. It grows with the length of the peer's absence. */
  #backoffMs(target: StoredPeer, now: number): number {
    const absentCount = this.#peerStore.all().filter((other) => !this.#peerStore.isConnected(other)).length
    const baseMaxMs = this.#peerStore.isConnected(target) ? RELAYED_BACKOFF_MAX_MS : BACKOFF_MAX_MS
    const maxMs = Math.max(baseMaxMs, absentCount * BACKOFF_PER_TARGET_MS)

    const delayMs = Math.min(Math.max((now - target.absentSince) * BACKOFF_RATIO, BACKOFF_MIN_MS), maxMs)
    return delayMs * (0.75 + Math.random() / 2)
  }
}

/** Whether a peer is due for a dial, and waits only for a free slot or for the need of another connection. */
const isPassedOver = ({ isDialling, failure, nextDialAt }: StoredPeer, now: number): boolean =>
  !isDialling && failure === null && nextDialAt <= now

function recordDialSuccess(target: StoredPeer, connection: Connection): void {
  target.peer = connection.remotePeer.toString()
  target.seenAt = performance.now()
  target.connectedAt = target.seenAt
  target.failure = null
  target.failingSince = null

  const entry = target.addresses.get(withoutPeerId(connection.remoteAddr).toString())
  if (entry !== undefined) entry.failedAt = 0
}

/** Looks up the target's host names, and stores their IP addresses in the target. */
async function resolveHostNames(target: StoredPeer): Promise<void> {
  const names = [...hostsOf(target)].filter((host) => isIP(host) === 0)
  const lookups = names.map((name) => lookup(name, { all: true }).catch(() => []))
  target.resolvedIps = (await Promise.all(lookups)).flat().map(({ address }) => address)
}

interface DialBudget<T> {
  /** How many more peers this node may dial before it reaches its target number of connections. */
  readonly freeSlots: number
  /** How many peers that gossip has not reported may be dialled now. */
  readonly freeUnknownSlots: number
  /** How many more direct dials may be started now to peers that are connected only through a relay. */
  readonly freeUpgradeSlots: number
  readonly isRelayed: (target: T) => boolean
  readonly isUnknown: (target: T) => boolean
  readonly now: number
}

/**
 * Orders the peers to dial: the unknown, configured and requested ones, then random others up to the connection target,
 * then relayed peers for which a direct connection is tried.
 */
export function choosePeers<
  T extends Pick<StoredPeer, 'configuredAs' | 'requestedUntil' | 'failure' | 'nextDialAt'>,
>(
  candidates: readonly T[],
  { freeSlots, freeUnknownSlots, freeUpgradeSlots, isRelayed, isUnknown, now }: DialBudget<T>,
): T[] {
  const isRequested = (target: T): boolean => target.configuredAs !== null || target.requestedUntil > now
  const disconnected = candidates.filter((target) => !isRelayed(target))

  // A node connects to only some of its peers. Pick them at random, because a fixed order could split a large network
  // into groups that connect only among themselves.
  const others = shuffled(disconnected.filter((target) => !isRequested(target)))
  // Dial unknown peers even with enough connections. Two groups would otherwise never meet, and form two clusters.
  const unknown = others.filter(isUnknown).slice(0, freeUnknownSlots)
  const randomPeers = others
    .filter((target) => !isUnknown(target))
    .slice(0, Math.max(freeSlots - unknown.length, 0))
  const relayed = shuffled(candidates.filter(isRelayed)).slice(0, Math.max(freeUpgradeSlots, 0))

  // Peers are dialled in the order of the requests. Those with a failed dial come last and take turns, because they may
  // still be powered off, and would hold up the dials to reachable peers.
  const needed = [...unknown, ...disconnected.filter(isRequested)]
  const untried = needed
    .filter(({ failure }) => failure === null)
    .sort((a, b) => a.requestedUntil - b.requestedUntil)
  const failed = needed.filter(({ failure }) => failure !== null).sort((a, b) => a.nextDialAt - b.nextDialAt)
  return [...untried, ...failed, ...randomPeers, ...relayed]
}
