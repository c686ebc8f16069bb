/**
 * Keeps peers connected; libp2p dials only once. Pauses grow with the absence: after a minute, the peer is
 * found within eight seconds.
 */
import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import type { Connection, Libp2p } from '@libp2p/interface'
import { shuffled } from '../../../base/shuffled.ts'
import { withoutPeerId } from '../addresses/addresses.ts'
import { CONNECTIONS_KEPT } from '../connections/connection-limit.ts'
import type { Connections } from '../connections/connections.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import { startAdaptivePolling } from './adaptive-polling.ts'
import { type DialFailure, dialFailure } from './dial-failure.ts'
import {
  dialOrder,
  hostsOf,
  type KnownPeer,
  type PeerStore,
  type StoredPeer,
  WANTED_MS,
} from './peer-store.ts'

const ROUND_MS = 250
/** While all are connected. */
const QUIET_ROUND_MS = 5_000
const FORGET_MS = 60_000
/** One that ends sooner was a rejection. */
const FLEETING_MS = 5_000
/** For two addresses that swallow packets, and a slow handshake at the third (swarm.ts). */
const DIAL_TIMEOUT_MS = 20_000
const PAUSE_MIN_MS = 500
const PAUSE_MAX_MS = 10_000
/** Nobody waits while the relayed one works. */
const RELAYED_PAUSE_MAX_MS = 60_000
/** Of the absence. */
const PAUSE_SHARE = 1 / 8
/** Two dials a second in total cost less than 1 % of a core. */
const PAUSE_PER_TARGET_MS = 500
/** Or both would dial when they find or lose each other. */
const LARGER_ID_WAITS_MS = 400
const DIALS_AT_ONCE = 16
const DIALS_BESIDE_RELAYED = 8
/** A configured name leads here; DNS may change. */
const SELF_PAUSE_MS = 10 * 60_000

export interface FailingAddress {
  readonly written: string
  readonly peer: string | null
  readonly hosts: ReadonlySet<string>
  readonly since: Date
  readonly failure: DialFailure
}

export interface Redial {
  /** `answered`: it announced itself just now, so a dial will succeed. */
  learn(peer: string, addresses: readonly string[], options?: { readonly answered?: boolean }): void
  remember(known: KnownPeer): void
  /** Even if there are enough connections. */
  want(peer: string): void
  begin(): void
  postpone(peer: string, ms: number): void
  failing(): FailingAddress[]
  stop(): void
}

export function startRedial(
  node: Libp2p,
  connections: Connections,
  targets: PeerStore,
  ports: Pick<NetworkCallbacks, 'count'>,
): Redial {
  const self = node.peerId.toString()
  let dialling = 0
  let stopped = false

  const sooner = (target: StoredPeer, at: number): void => {
    target.nextAt = Math.min(target.nextAt, at)
    rounds.wake()
  }
  const courtesyTo = (peer: string): number => (self < peer ? 0 : LARGER_ID_WAITS_MS)

  const dial = async (target: StoredPeer): Promise<void> => {
    target.dialling = true
    dialling += 1
    try {
      const connection = await dialAddresses(target)
      succeeded(target, connection)
    } catch (error) {
      if (!stopped) failed(target, dialFailure(error))
    } finally {
      target.dialling = false
      dialling -= 1
    }
  }

  const dialAddresses = async (target: StoredPeer): Promise<Connection> => {
    const signal = AbortSignal.timeout(DIAL_TIMEOUT_MS)
    // A reinstalled machine has another peer ID.
    if (target.peer === null || target.written !== null) return await node.dial(dialOrder(target), { signal })
    // Every machine with Docker has the same 172.17.0.1.
    const own = new Set(node.getMultiaddrs().map((address) => withoutPeerId(address).toString()))
    const others = dialOrder(target).filter((address) => !own.has(address.toString()))
    if (others.length === 0) throw new Error('all its addresses are addresses of this machine too')
    return await node.dial(
      others.map((address) => address.encapsulate(`/p2p/${target.peer}`)),
      { signal },
    )
  }

  const succeeded = (target: StoredPeer, connection: Connection): void => {
    target.peer = connection.remotePeer.toString()
    target.seenAt = performance.now()
    target.connectedAt = target.seenAt
    target.failure = null
    target.failingSince = null
    const entry = target.addresses.get(withoutPeerId(connection.remoteAddr).toString())
    if (entry !== undefined) entry.failedAt = 0
  }

  const failed = (target: StoredPeer, failure: DialFailure): void => {
    const now = performance.now()
    if (failure.kind === 'self' && target.written !== null) {
      target.peer = self
      target.nextAt = now + SELF_PAUSE_MS
      return
    }
    ports.count('network.dial.failed', { kind: failure.kind })
    // The first comes last now: the others may have had no time left.
    dialOrder(target).forEach((address, i) => {
      const entry = target.addresses.get(address.toString())
      if (entry !== undefined) entry.failedAt = now - i
    })
    target.failure = failure
    target.failingSince ??= new Date()
    target.nextAt = now + pauseOf(target, now)
    if (target.written !== null) void resolve(target)
  }

  const resolve = async (target: StoredPeer): Promise<void> => {
    const names = [...hostsOf(target)].filter((host) => isIP(host) === 0)
    const found = names.map((name) => lookup(name, { all: true }).catch(() => []))
    target.resolved = (await Promise.all(found)).flat().map(({ address }) => address)
  }

  const isReached = ({ peer }: StoredPeer): boolean =>
    peer !== null && (peer === self || connections.direct(peer) !== null)

  const pauseOf = (target: StoredPeer, now: number): number => {
    const absent = targets.all().filter((other) => !targets.isConnected(other)).length
    const max = targets.isConnected(target) ? RELAYED_PAUSE_MAX_MS : PAUSE_MAX_MS
    const longest = Math.max(max, absent * PAUSE_PER_TARGET_MS)
    const pause = Math.min(Math.max((now - target.absentSince) * PAUSE_SHARE, PAUSE_MIN_MS), longest)
    return pause * (0.75 + Math.random() / 2)
  }

  const round = (): void => {
    const now = performance.now()
    const isDue = ({ dialling, nextAt, addresses }: StoredPeer): boolean =>
      !dialling && nextAt <= now && addresses.size > 0
    const due = targets.all().filter(isDue)
    // DNS may have changed.
    for (const target of due) if (target.peer === self) target.peer = null
    const absent = due.filter((target) => !isReached(target))
    const chosen = choosePeers(absent, {
      room: CONNECTIONS_KEPT - connections.peers().length - dialling,
      relayedRoom: DIALS_BESIDE_RELAYED - dialling,
      isRelayed: (target) => targets.isConnected(target),
      now,
    })
    for (const target of chosen.slice(0, Math.max(DIALS_AT_ONCE - dialling, 0))) void dial(target)
  }

  let forgottenAt = performance.now()
  const forget = (): void => {
    const now = performance.now()
    if (now - forgottenAt < FORGET_MS) return
    forgottenAt = now
    targets.forget(now)
  }
  const rounds = startAdaptivePolling(
    () => {
      round()
      forget()
      return targets.all().some((target) => target.addresses.size > 0 && !isReached(target))
    },
    ROUND_MS,
    QUIET_ROUND_MS,
  )

  const learn: Redial['learn'] = (peer, addresses, { answered = false } = {}) => {
    if (stopped) return
    const learnt = targets.learn(peer, addresses)
    if (learnt === null || !(learnt.isNew || answered)) return
    if (answered) learnt.target.failure = null
    sooner(learnt.target, performance.now() + courtesyTo(peer))
    round()
  }

  connections.watch({
    opened: (peer) => {
      const now = performance.now()
      for (const target of targets.of(peer)) {
        target.seenAt = now
        target.connectedAt = now
        target.failure = null
        target.failingSince = null
      }
      if (connections.peers().length > 1) return
      // The network is back, so nobody has to wait.
      for (const target of targets.all()) {
        if (!targets.isConnected(target)) sooner(target, now + Math.random() * PAUSE_MIN_MS)
      }
    },
    closed: (peer) => {
      const now = performance.now()
      for (const target of targets.of(peer)) {
        target.seenAt = now
        const isFleeting = now - target.connectedAt < FLEETING_MS
        if (!isFleeting) target.absentSince = now
        const pause = isFleeting ? pauseOf(target, now) : courtesyTo(peer) + Math.random() * 100
        if (target.nextAt <= now) target.nextAt = now + pause
      }
      rounds.wake()
    },
  })

  return {
    learn,
    remember: ({ id, addresses }) => {
      learn(id, addresses)
      for (const target of targets.of(id)) target.seenAt ??= performance.now()
    },
    want: (peer) => {
      const now = performance.now()
      for (const target of targets.want(peer, now + WANTED_MS)) {
        // An unreachable peer keeps its pauses, however often somebody wants it.
        if (target.failure === null) sooner(target, now)
      }
      round()
    },
    begin: rounds.wake,
    postpone: (peer, ms) => {
      for (const target of targets.of(peer)) target.nextAt = performance.now() + ms
    },
    failing: () =>
      targets.all().flatMap((target) => {
        const { written, failure, failingSince: since } = target
        if (written === null || failure === null || since === null || targets.isConnected(target)) return []
        if (failure.kind === 'unreachable' && targets.isHostConnected(target)) return []
        return [{ written, peer: target.peer, hosts: hostsOf(target), since, failure }]
      }),
    stop: () => {
      stopped = true
      rounds.stop()
    },
  }
}

interface DialBudget<T> {
  /** For connections that nobody asked for. */
  readonly room: number
  /** For dials to peers connected through a relay. */
  readonly relayedRoom: number
  readonly isRelayed: (target: T) => boolean
  readonly now: number
}

export function choosePeers<T extends Pick<StoredPeer, 'written' | 'wantedUntil' | 'failure'>>(
  absent: readonly T[],
  { room, relayedRoom, isRelayed, now }: DialBudget<T>,
): T[] {
  const isNamed = (target: T): boolean => target.written !== null || target.wantedUntil > now
  const away = absent.filter((target) => !isRelayed(target))
  // Random, so that no part of a large network is isolated.
  const others = shuffled(away.filter((target) => !isNamed(target))).slice(0, Math.max(room, 0))
  const relayed = shuffled(absent.filter(isRelayed)).slice(0, Math.max(relayedRoom, 0))
  // After a power cut many are still off; those never tried may be on.
  const named = away.filter(isNamed).sort((a, b) => Number(a.failure !== null) - Number(b.failure !== null))
  return [...named, ...others, ...relayed]
}
