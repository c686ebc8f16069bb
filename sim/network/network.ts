/**
 * Simulates the network as libp2p presents it: each side notices separately that a connection has opened or closed. An
 * ordered network behaves like a stream. An unordered network loses, duplicates and reorders messages.
 *
 * In a large cluster, each endpoint keeps connections to a few random peers, and dials others on demand within the
 * host's limits.
 */

import type { NodeId } from '../../src/core/base/ids.ts'
import type { Event } from '../../src/core/events.ts'
import { decodeMessage, encodeMessage, type Message, ProtocolError } from '../../src/core/protocol.ts'
import { createPeerLimits, type PeerLimits } from '../../src/host/base/rate-limit.ts'
import { NON_MEMBER_CONNECTIONS_MAX } from '../../src/host/net/p2p/connections/connection-limit.ts'
import { SEND_QUEUE_FRAMES_MAX, SEND_QUEUE_TTL_MS } from '../../src/host/net/p2p/streams/send-queue.ts'
import { memoize } from '../engine/memoize.ts'
import { type Random, randomFrom } from '../engine/random.ts'
import type { Network, World } from '../engine/world.ts'
import type { Endpoint } from '../machine/machine.ts'
import { createRelays } from './relays.ts'

export const addressesOf = (lanAddress: string, endpoint: string): Event => ({
  kind: 'addresses',
  addresses: [`/ip4/${lanAddress}/tcp/7700`],
  endpoints: [endpoint],
  lanAddress,
})

/** Each duration is a list of milliseconds from which values are picked at random. */
export interface NetworkPlan {
  readonly ordered: boolean
  readonly delaysMs: readonly number[]
  /** Loss and duplication apply only to unordered networks. */
  readonly lossPerMille: number
  readonly duplicatePerMille: number
  /** The bandwidth of one direction of a link. It applies only if messages are encoded. */
  readonly bytesPerSecond?: number
  readonly corruptPerMille?: number
  /** Each machine's site, and the additional latency between sites. */
  readonly sites?: { readonly of: readonly number[]; readonly apartMs: number }
  /** The limit for connections from non-members in a large cluster. It defaults to the real host's limit. */
  readonly strangersMax?: number
  /** In a large cluster, one in this many machines is behind a NAT router. */
  readonly behindEvery?: number
  /** The delay until two running machines first connect. */
  readonly discoverMs: readonly number[]
  /** The delay until machines reconnect after a broken connection or a partition. */
  readonly redialMs: readonly number[]
  /** The delay until one side notices that the other is gone. */
  readonly noticeMs: readonly number[]
}

export const LARGE_FROM = 66
/** The real host keeps more connections (connection-limit.ts). Fewer are a harder test, and cheaper to simulate. */
const CONNECTIONS_KEPT = 10

/** The delay until keepalives close a connection across a partition. */
const KEEPALIVE_TIMEOUT_MS = [1_500, 6_000, 20_000] as const

interface Waiting {
  readonly at: number
  readonly sender: NodeId
  readonly message: Message | Uint8Array
}

interface Lane {
  readonly from: Endpoint
  readonly to: Endpoint
  /** The number of partitions on this path, and how many of those let mesh packets pass. */
  blocked: number
  spared: number
  healedAt: number
  /** The peer that `to` believes it is connected to, and since when. */
  knownPeer: NodeId | null
  knownSince: number
  waiting: Waiting[]
  /** In a large cluster, the messages that wait for a connection. */
  outbox: { readonly at: number; readonly message: Message }[]
  lastAt: number
  /** Counts connections, so that messages from an earlier connection are never delivered. */
  epoch: number
  /** In a large cluster, the rate limits that `to` applies to `from`. */
  budgets: PeerLimits | null
}

interface Link {
  readonly lanes: readonly [Lane, Lane]
  up: boolean
  /** Counts connects and disconnects, so that outdated events are ignored. */
  generation: number
  tryAt: number
}

const encodeOnce = memoize(encodeMessage)
const decodeOnce = memoize(decodeMessage)

export function createNetwork(world: World, plan: NetworkPlan, encoded: boolean, size: number): Network {
  const endpoints: Endpoint[] = []
  const links: (Link | undefined)[][] = []
  /** Links are tracked per endpoint, because most pairs in a large cluster never have one. */
  const neighbours: Set<number>[] = []
  const isLarge = size >= LARGE_FROM
  const random: Random = randomFrom(world.seed, 'network')
  const { counters } = world

  const linkOf = (a: number, b: number): Link | undefined => links[Math.max(a, b)]?.[Math.min(a, b)]
  const laneOf = (from: number, to: number): Lane | undefined => linkOf(from, to)?.lanes[from < to ? 0 : 1]
  const isOpen = ({ blocked }: Lane): boolean => blocked === 0
  const isMeshOpen = ({ blocked, spared }: Lane): boolean => blocked === spared
  const isBlocked = (link: Link): boolean => !link.lanes.every(isOpen)
  const slowness: number[] = []
  const { sites } = plan
  const apartMs = (a: number, b: number): number => (sites && sites.of[a] !== sites.of[b] ? sites.apartMs : 0)
  const delayOf = (lane: Lane): number =>
    random.pick(plan.delaysMs) +
    apartMs(lane.from.index, lane.to.index) +
    (slowness[lane.from.index] ?? 0) +
    (slowness[lane.to.index] ?? 0)
  const indexes = new Map<NodeId, number>()
  /** Endpoints that share an ID because of a cloned disk. A sender may reach any of them. */
  const clones = new Map<NodeId, Set<number>>()
  const indexOf = (id: NodeId, from: number): number => {
    const some = clones.get(id)
    if (some === undefined) return indexes.get(id) ?? -1
    const reached = [...some].filter(
      (index) =>
        endpoints[index]?.id() === id && laneOf(index, from)?.knownPeer === id && linkOf(index, from)?.up,
    )
    return reached.length === 0 ? (indexes.get(id) ?? -1) : random.pick(reached)
  }
  /** Whether there is a second connection to the same ID, which happens only with clones. */
  const hasAnother = (lane: Lane, peer: NodeId): boolean =>
    [...(clones.get(peer) ?? [])].some((index) => {
      const other = laneOf(index, lane.to.index)
      return other !== undefined && other !== lane && other.knownPeer === peer
    })
  const linksOf = (index: number): Link[] =>
    [...(neighbours[index] ?? [])].flatMap((other) => linkOf(index, other) ?? [])

  const laneBetween = (from: Endpoint, to: Endpoint): Lane => ({
    from,
    to,
    blocked: 0,
    spared: 0,
    healedAt: 0,
    knownPeer: null,
    knownSince: 0,
    waiting: [],
    outbox: [],
    lastAt: 0,
    epoch: 0,
    budgets: null,
  })

  const linkUp = (a: number, b: number): Link | undefined => {
    const known = linkOf(a, b)
    const [first, second] = [endpoints[Math.min(a, b)], endpoints[Math.max(a, b)]]
    if (known !== undefined || first === undefined || second === undefined || a === b) return known
    const lanes = [laneBetween(first, second), laneBetween(second, first)] as const
    const link: Link = { lanes, up: false, generation: 0, tryAt: -1 }
    const row = links[second.index]
    if (row !== undefined) row[first.index] = link
    neighbours[a]?.add(b)
    neighbours[b]?.add(a)
    return link
  }

  const connections: number[] = []
  const isFull = ({ index }: Endpoint): boolean => {
    const members = world.machines[index]?.state?.durable.certified?.plan.members.length ?? 0
    return isLarge && (connections[index] ?? 0) >= members + (plan.strangersMax ?? NON_MEMBER_CONNECTIONS_MAX)
  }
  const count = (link: Link, change: 1 | -1): void => {
    for (const { to } of link.lanes) connections[to.index] = (connections[to.index] ?? 0) + change
  }

  const relays = createRelays(isLarge ? plan.behindEvery : undefined, random, (index) =>
    linksOf(index).flatMap(({ up, lanes: [{ from, to }] }) =>
      up ? (from.index === index ? to.index : from.index) : [],
    ),
  )

  const linkRandomPeers = (index: number): void => {
    const others = endpoints.filter((other) => other.index !== index && other.id() !== null)
    for (let i = 0; i < CONNECTIONS_KEPT && others.length > 0; i++) {
      const at = random.below(others.length)
      const [other] = others.splice(at, 1)
      if (other !== undefined) linkUp(index, other.index)
    }
  }

  const tryLater = (link: Link, table: readonly number[]): void => {
    const at = world.now + random.pick(table)
    if (link.tryAt > world.now && link.tryAt <= at) return
    link.tryAt = at
    world.at(at, () => {
      if (link.tryAt !== at || link.up || isBlocked(link)) return
      const [a, b] = link.lanes.map((lane) => lane.to.id())
      if (a != null && b != null && a !== b) open(link)
    })
  }

  const open = (link: Link): void => {
    if (link.lanes.some(({ to }) => isFull(to))) {
      counters.add('connections refused')
      tryLater(link, plan.redialMs)
      return
    }
    if (!relays.connect(link.lanes[0].from.index, link.lanes[0].to.index)) {
      counters.add('failed relay requests')
      tryLater(link, plan.redialMs)
      return
    }
    count(link, 1)
    link.up = true
    link.generation += 1
    counters.add('connections')
    const { generation } = link
    for (const lane of link.lanes) {
      lane.waiting = []
      lane.epoch += 1
      const peer = lane.from.id()
      world.at(world.now + random.pick(plan.delaysMs) + apartMs(lane.from.index, lane.to.index), () => {
        if (link.generation !== generation || lane.to.id() === null || peer === null) return
        notifyConnected(lane, peer)
      })
    }
  }

  /** Reports a new connection. An endpoint that did not notice the disconnect may not notice the reconnect either. */
  const notifyConnected = (lane: Lane, peer: NodeId): void => {
    if (lane.knownPeer === peer && random.perMille(500)) return
    if (lane.knownPeer !== null && !hasAnother(lane, lane.knownPeer)) lane.to.disconnected(lane.knownPeer)
    lane.knownPeer = peer
    lane.knownSince = world.now
    lane.to.connected(peer)
    const back = laneOf(lane.to.index, lane.from.index)
    if (back === undefined || back.outbox.length === 0) return
    const waited = back.outbox.filter(({ at }) => world.now - at <= SEND_QUEUE_TTL_MS)
    back.outbox = []
    for (const { message } of waited) send(back.from.index, peer, message)
  }

  /** Closes a link. Messages in flight may still arrive before the other side notices. */
  const close = (link: Link, notice: readonly number[], redialMs = plan.redialMs): void => {
    if (!link.up) return
    count(link, -1)
    link.up = false
    link.generation += 1
    for (const [a, b] of relays.disconnected(link.lanes[0].from.index, link.lanes[0].to.index)) {
      const carried = linkOf(a, b)
      if (carried !== undefined) close(carried, notice)
    }
    counters.add('breaks')
    const { generation } = link
    for (const lane of link.lanes) {
      lane.waiting.length = random.below(lane.waiting.length + 1)
      const peer = lane.knownPeer
      if (peer === null) continue
      world.at(world.now + random.pick(notice), () => {
        if (link.generation !== generation || lane.knownPeer !== peer || lane.to.id() === null) return
        lane.knownPeer = null
        lane.epoch += 1
        if (!hasAnother(lane, peer)) lane.to.disconnected(peer)
      })
    }
    tryLater(link, redialMs)
  }

  const deliver = (lane: Lane, content: Message | Uint8Array): void => {
    if (lane.knownPeer === null) return
    if (isLarge) {
      lane.budgets ??= createPeerLimits(world.now)
      if (!lane.budgets.messages.take(1, world.now)) {
        counters.add('messages beyond the budget')
        return
      }
    }
    counters.add('messages')
    lane.to.receive(lane.knownPeer, content instanceof Uint8Array ? decodeOnce(content) : content)
  }

  const pump = (lane: Lane, epoch: number): void => {
    if (lane.epoch !== epoch) return
    const head = lane.waiting[0]
    if (head === undefined) return
    // During a partition, a stream buffers messages and delivers them late.
    if (lane.blocked > 0 || lane.knownPeer !== head.sender) {
      world.at(world.now + (lane.blocked > 0 ? 200 : 1), () => pump(lane, epoch))
      return
    }
    if (head.at > world.now) {
      world.at(head.at, () => pump(lane, epoch))
      return
    }
    lane.waiting.shift()
    const next = lane.waiting[0]
    if (next !== undefined) world.at(Math.max(world.now, next.at), () => pump(lane, epoch))
    deliver(lane, head.message)
  }

  const transferMs = (message: Message | Uint8Array): number => {
    if (plan.bytesPerSecond === undefined || !(message instanceof Uint8Array)) return 0
    counters.add('bytes over narrow links', message.length)
    return Math.ceil((message.length * 1_000) / plan.bytesPerSecond)
  }

  const sendOrdered = (lane: Lane, sender: NodeId, message: Message | Uint8Array): void => {
    const at = Math.max(lane.lastAt, world.now + delayOf(lane)) + transferMs(message)
    lane.lastAt = at
    lane.waiting.push({ at, sender, message })
    const { epoch } = lane
    if (lane.waiting.length === 1) world.at(at, () => pump(lane, epoch))
  }

  const sendUnordered = (lane: Lane, sender: NodeId, message: Message | Uint8Array): void => {
    if (random.perMille(plan.lossPerMille)) {
      counters.add('lost')
      return
    }
    const copies = random.perMille(plan.duplicatePerMille) ? 2 : 1
    if (copies > 1) counters.add('duplicated')
    const { epoch } = lane
    for (let i = 0; i < copies; i++) {
      const at = world.now + delayOf(lane)
      if (at < lane.lastAt) counters.add('reordered')
      lane.lastAt = Math.max(lane.lastAt, at)
      world.at(at, () => {
        if (lane.epoch === epoch && lane.blocked === 0 && lane.knownPeer === sender) deliver(lane, message)
      })
    }
  }

  /** Flips a bit. The real cipher detects that, but the decoder must also handle the corrupted message safely. */
  const corrupt = (link: Link, bytes: Uint8Array): void => {
    const at = random.below(bytes.length)
    bytes[at] = (bytes[at] ?? 0) ^ (1 << random.below(8))
    counters.add('corrupted')
    try {
      decodeMessage(bytes)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      counters.add('corrupted frames refused')
    }
    close(link, [0, 1, 50])
  }

  const send = (from: number, to: NodeId, message: Message): void => {
    const target = indexOf(to, from)
    const link = isLarge ? linkUp(from, target) : linkOf(from, target)
    const lane = laneOf(from, target)
    const sender = endpoints[from]?.id()
    if (link === undefined || lane === undefined || sender == null) return
    if (laneOf(target, from)?.knownPeer !== to || !link.up) {
      counters.add('unsendable')
      if (!isLarge) return
      lane.outbox.push({ at: world.now, message })
      if (lane.outbox.length > SEND_QUEUE_FRAMES_MAX) lane.outbox.shift()
      if (!link.up) tryLater(link, plan.delaysMs)
      return
    }
    if (plan.corruptPerMille !== undefined && random.perMille(plan.corruptPerMille)) {
      corrupt(link, encodeMessage(message))
      return
    }
    const content = encoded ? encodeOnce(message) : message
    const machine = world.machines[from]
    if (content instanceof Uint8Array && machine !== undefined) {
      world.oracles.bounds.recordTraffic(machine, content.length)
    }
    if (plan.ordered) sendOrdered(lane, sender, content)
    else sendUnordered(lane, sender, content)
  }

  const cutsChanged = (): void => {
    world.meshes.changes += 1
    world.meshes.cutAt = world.meshes.changes
  }

  return {
    plug: (endpoint) => {
      links.push([])
      neighbours.push(new Set())
      endpoints.push(endpoint)
      if (!isLarge) for (const other of endpoints) linkUp(endpoint.index, other.index)
    },
    joined: (index) => {
      const id = endpoints[index]?.id()
      if (id != null) {
        const before = indexes.get(id)
        if (before !== undefined && before !== index) {
          clones.set(id, new Set([...(clones.get(id) ?? [before]), index]))
        }
        indexes.set(id, index)
      }
      if (isLarge) linkRandomPeers(index)
      for (const link of linksOf(index)) tryLater(link, plan.discoverMs)
    },
    left: (index, silent) => {
      for (const link of linksOf(index)) {
        for (const lane of link.lanes) {
          if (lane.to.index !== index) continue
          lane.knownPeer = null
          lane.epoch += 1
        }
        close(link, silent ? plan.noticeMs : [0, 1])
      }
    },
    send,
    dial: (from, to) => {
      const link = linkUp(from, indexOf(to, from))
      if (link !== undefined && !link.up) tryLater(link, plan.delaysMs)
    },
    roundTripMs: (a, b) => (sites === undefined ? null : 2 * (apartMs(a, b) + Math.min(...plan.delaysMs))),
    slow: (index, byMs) => {
      slowness[index] = byMs
    },
    breakLink: (a, b, redialMs) => {
      const link = linkOf(a, b)
      if (link !== undefined) close(link, [0, 1, 50], redialMs)
    },
    cut: (from, to, oneWay, isMeshSpared = false) => {
      const spared = isMeshSpared ? 1 : 0
      if (isLarge) for (const a of from) for (const b of to) linkUp(a, b)
      const lanes = from.flatMap((a) =>
        to.flatMap((b) => [laneOf(a, b) ?? [], oneWay ? [] : (laneOf(b, a) ?? [])].flat()),
      )
      cutsChanged()
      for (const lane of lanes) {
        lane.blocked += 1
        lane.spared += spared
      }
      const affected = from.flatMap((a) => to.flatMap((b) => linkOf(a, b) ?? []))
      for (const link of affected) {
        const { generation } = link
        world.at(world.now + random.pick(KEEPALIVE_TIMEOUT_MS), () => {
          if (link.generation === generation && isBlocked(link)) close(link, plan.noticeMs)
        })
      }
      return () => {
        cutsChanged()
        for (const lane of lanes) {
          lane.blocked -= 1
          lane.spared -= spared
          lane.healedAt = world.now
        }
        for (const link of affected) if (!link.up && !isBlocked(link)) tryLater(link, plan.redialMs)
      }
    },
    canExchangePackets: (a, b) => a === b || (linkOf(a, b)?.lanes.every(isMeshOpen) ?? isLarge),
    connects: (a, b, sinceMs = 0) =>
      a === b ||
      (linkOf(a, b)?.lanes.every((lane) => isOpen(lane) && world.now - lane.healedAt >= sinceMs) ?? isLarge),
    peersOf: (index, sinceMs = 0) =>
      endpoints
        .filter((other) => {
          const lane = laneOf(other.index, index)
          return lane?.knownPeer != null && lane.blocked === 0 && world.now - lane.knownSince >= sinceMs
        })
        .map((other) => other.index),
  }
}
