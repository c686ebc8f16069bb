/**
 * Implements the rendezvous server's relay. Machines join a relay group (a "room" in the protocol), and can then
 * request a relayed stream and a WireGuard UDP relay to any other machine in that group.
 *
 * The server never has the network token, and machines authenticate each other end to end. An attacker who reaches a
 * machine through the relay therefore gains no more than by connecting to its port directly.
 */
import type { Connection, Libp2p, Stream } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { KeyedRateLimits, rateLimitKey } from '../../host/base/rate-limit.ts'
import { shuffled } from '../../host/base/shuffled.ts'
import { UdpRelay } from '../../host/net/mesh/nat-traversal/udp-relay.ts'
import { openUdpRelaySockets } from '../../host/net/mesh/nat-traversal/udp-relay-sockets.ts'
import { issueTicket, TICKET_REQUEST } from '../../host/net/mesh/nat-traversal/udp-relay-tickets.ts'
import { ipOf } from '../../host/net/p2p/addresses/addresses.ts'
import { RELAY_CONNECTIONS_MAX } from '../../host/net/p2p/relay/relay-budget.ts'
import { RELAY_PROTOCOL, type RelayTarget, relayStream } from '../../host/net/p2p/relay/relay-protocol.ts'
import { RELAY_CODEC, textSchema } from '../../host/net/p2p/relay/relay-requests.ts'
import { TypedStream } from '../../host/net/p2p/streams/typed-stream.ts'
import {
  type GroupRegistration,
  groupRegistrationSchema,
  LISTED_MACHINES_MAX,
  PORT_PROTOCOL,
  RELAY_GROUP_PROTOCOL,
  SESSION_KEEPALIVE_INTERVAL_MS,
} from '../../host/net/rendezvous/protocol.ts'
import { streamLimits } from '../../host/net/rpc/exchange.ts'
import type { LimitName } from './limits.ts'
import { PortObserver } from './port-observer.ts'
import type { RelayPolicy, RelayQuota } from './quotas.ts'

const SESSION_TIMEOUT_MS = 3 * SESSION_KEEPALIVE_INTERVAL_MS
/** A relayed stream is closed after this long without data. Live connections send keepalives far more often. */
const STREAM_IDLE_TIMEOUT_MS = 10 * 60_000
const IDLE_CHECK_INTERVAL_MS = 60_000
/** The burst of relay requests per client IP. It lets all machines behind one NAT reconnect after a power cut. */
const REQUESTS_BURST = 128
const ANSWER_INTERVAL_MS = 500

/** A registered machine. In the protocol, `table` is the ID of its group, and `seat` is its ID within that group. */
interface GroupMember extends GroupRegistration {
  readonly connection: Connection
  readonly client: string
}

interface RelayedPair {
  /**
   * Identifies the pair of machines that this stream connects. The UDP relay uses this key to find the pair's quota.
   */
  readonly pair: string
  readonly quota: RelayQuota
}

/** Registers the relay's protocols on the node, and returns a function that stops the relay. */
export async function serveRelayGroups(
  node: Libp2p,
  listeners: readonly Multiaddr[],
  policy: RelayPolicy,
): Promise<() => void> {
  const groups = new RelayGroups(policy)
  await node.handle(
    RELAY_GROUP_PROTOCOL,
    (stream, connection) =>
      groups.serveSession(stream, connection).catch((error: Error) => stream.abort(error)),
    { maxInboundStreams: 1 },
  )
  await node.handle(RELAY_PROTOCOL, (stream, connection) => groups.relay(stream, connection), {
    maxInboundStreams: RELAY_CONNECTIONS_MAX,
  })

  const closeUdpSockets = await serveUdpRelay(node, listeners, groups)
  const idleTimer = setInterval(() => groups.abortIdleStreams(), IDLE_CHECK_INTERVAL_MS)

  return () => {
    clearInterval(idleTimer)
    closeUdpSockets()
  }
}

/** Relays WireGuard traffic between members, and tells them their public ports. Returns a function that stops both. */
async function serveUdpRelay(
  node: Libp2p,
  listeners: readonly Multiaddr[],
  groups: RelayGroups,
): Promise<() => void> {
  const udpRelay = new UdpRelay({
    budget: { share: (pair) => groups.quotaOf(pair) },
    clientsPerOwnerMax: RELAY_CONNECTIONS_MAX,
    isBlocked: (key) => !groups.hasMember(key),
    count: () => undefined,
  })
  const portObserver = new PortObserver()
  const sockets = await openUdpRelaySockets(listeners, {
    relay: udpRelay,
    count: () => undefined,
    onStray: (datagram, from, now) => portObserver.handleDatagram(datagram, from, now),
  })

  const serveTicket = async (stream: Stream, connection: Connection): Promise<void> => {
    await issueTicket(stream, await sockets.renew(), (seat) => {
      const from = groups.memberOf(connection)
      if (from === undefined) return null
      return udpRelay.issueTicket(memberKey(from), memberKey({ table: from.table, seat }), performance.now())
    })
  }

  const servePort = async (stream: Stream, connection: Connection): Promise<void> => {
    const member = groups.memberOf(connection)
    if (member === undefined || (await sockets.renew()) === null) {
      throw new Error('no session or no UDP socket')
    }
    await portObserver.serve(stream, member.client)
  }

  await node.handle(TICKET_REQUEST.protocol, serveTicket, streamLimits(TICKET_REQUEST))
  await node.handle(
    PORT_PROTOCOL,
    (stream, connection) => servePort(stream, connection).catch((error: Error) => stream.abort(error)),
    { maxInboundStreams: 1 },
  )
  return () => sockets.close()
}

/** Identifies a member across all groups. */
const memberKey = ({ table, seat }: GroupRegistration): string => `${table} ${seat}`

const pairKey = (first: GroupRegistration, second: GroupRegistration): string =>
  [memberKey(first), memberKey(second)].sort().join()

/** Tracks the members of all relay groups, and the streams that are relayed between them. */
class RelayGroups {
  readonly #policy: RelayPolicy
  readonly #members = new Map<string, GroupMember>()
  readonly #relayedStreams = new Map<Stream, RelayedPair>()
  /** Limits the rate of relay requests per client IP. */
  readonly #requestLimits: KeyedRateLimits

  constructor(policy: RelayPolicy) {
    const { maxRelayRate } = policy.limits
    this.#policy = policy
    this.#requestLimits = new KeyedRateLimits(maxRelayRate, Math.max(maxRelayRate, REQUESTS_BURST))
  }

  hasMember(key: string): boolean {
    return this.#members.has(key)
  }

  memberOf(connection: Connection): GroupMember | undefined {
    return [...this.#members.values()].find((member) => member.connection === connection)
  }

  /** Returns the bandwidth quota for two machines, which their relayed stream and their relayed UDP traffic share. */
  quotaOf(pair: string): RelayQuota {
    const quota = [...this.#relayedStreams.values()].find((relayed) => relayed.pair === pair)?.quota
    if (quota === undefined) throw new Error('the two machines have no relayed stream')
    return quota
  }

  /** Keeps a machine in its group for as long as it sends keepalives, and answers each with the other members. */
  async serveSession(stream: Stream, connection: Connection): Promise<void> {
    const channel = new TypedStream(stream, RELAY_CODEC)
    const timeout = (): AbortSignal => AbortSignal.timeout(SESSION_TIMEOUT_MS)
    const joinRequest = groupRegistrationSchema.parse(
      JSON.parse(await channel.receive(textSchema, timeout())),
    )
    const member: GroupMember = {
      ...joinRequest,
      connection,
      client: rateLimitKey(ipOf(connection.remoteAddr) ?? ''),
    }

    // Replace any stale session of the same machine, whose previous connection a NAT may have dropped.
    const key = memberKey(member)
    this.#members.delete(key)
    const limit = this.#limitExceededBy(member)
    if (limit !== null) {
      await channel.send(JSON.stringify({ others: null, limit: this.#policy.reportLimit(limit) }))
      return await stream.close()
    }

    this.#members.set(key, member)
    try {
      for (;;) {
        await channel.send(JSON.stringify({ others: this.#sampleOtherMembers(member) }))
        await new Promise((resolve) => setTimeout(resolve, ANSWER_INTERVAL_MS))
        await channel.receive(textSchema, timeout())
      }
    } finally {
      if (this.#members.get(key) === member) this.#members.delete(key)
    }
  }

  /** Relays a member's stream to the member of the same group that it names, if the limits allow that. */
  async relay(stream: Stream, connection: Connection): Promise<void> {
    const { quotas, reportLimit } = this.#policy

    await relayStream(stream, (seat): RelayTarget | 'absent' | `full ${string}` => {
      const now = performance.now()
      const from = this.memberOf(connection)
      const to = from && this.#members.get(memberKey({ table: from.table, seat }))
      if (from === undefined || to === undefined || to === from) return 'absent'

      const quotaNames = [...new Set([from.table, from.client, to.client])]
      const limit = this.#requestLimits.take(from.client, now)
        ? quotas.exceededLimit(quotaNames)
        : 'maxRelayRate'
      if (limit !== null) return `full ${reportLimit(limit)}`

      const quota = quotas.acquire(quotaNames, now)
      this.#relayedStreams.set(stream, { pair: pairKey(from, to), quota })
      return {
        to: to.connection,
        from: from.seat,
        share: quota,
        onEnded: () => {
          this.#relayedStreams.delete(stream)
          quotas.release(quota)
        },
      }
    })
  }

  abortIdleStreams(): void {
    const idleSince = performance.now() - STREAM_IDLE_TIMEOUT_MS
    for (const [stream, { quota }] of this.#relayedStreams) {
      if (quota.passedAt < idleSince) stream.abort(new Error('the relayed stream is idle'))
    }
  }

  /** Returns the limit that admitting this machine would exceed, or null. */
  #limitExceededBy({ table, client }: GroupMember): LimitName | null {
    const { limits } = this.#policy
    const members = [...this.#members.values()]
    if (members.length >= limits.maxMachines) return 'maxMachines'

    const groupSize = members.filter((member) => member.table === table).length
    if (groupSize >= limits.maxMachinesPerCluster) return 'maxMachinesPerCluster'

    const machinesAtAddress = members.filter((member) => member.client === client).length
    return machinesAtAddress >= limits.maxMachinesPerAddress ? 'maxMachinesPerAddress' : null
  }

  /** Returns the IDs of a random selection of the other members of a machine's group. */
  #sampleOtherMembers({ table, seat }: GroupRegistration): readonly string[] {
    const otherMembers = [...this.#members.values()].filter(
      (other) => other.table === table && other.seat !== seat,
    )
    return shuffled(otherMembers)
      .slice(0, LISTED_MACHINES_MAX)
      .map((other) => other.seat)
  }
}
