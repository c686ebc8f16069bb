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
import { RELAYED_MAX } from '../../host/net/p2p/relay/relay-budget.ts'
import { RELAY_PROTOCOL, type RelayTarget, relayStream } from '../../host/net/p2p/relay/relay-protocol.ts'
import { RELAY_CODEC, textSchema } from '../../host/net/p2p/relay/relay-requests.ts'
import { TypedStream } from '../../host/net/p2p/streams/typed-stream.ts'
import {
  OTHERS_MAX,
  PORT_PROTOCOL,
  ROOM_KEEPALIVE_MS,
  ROOM_PROTOCOL,
  type RoomPlace,
  roomPlaceSchema,
} from '../../host/net/rendezvous/protocol.ts'
import { streamLimits } from '../../host/net/rpc/exchange.ts'
import type { LimitName } from './limits.ts'
import { PortObserver } from './port-observer.ts'
import type { RelayPolicy, RelayQuota } from './quotas.ts'

const SESSION_TIMEOUT_MS = 3 * ROOM_KEEPALIVE_MS
/** A relayed stream is closed after this long without data. Live connections send keepalives far more often. */
const STREAM_IDLE_TIMEOUT_MS = 10 * 60_000
const IDLE_CHECK_INTERVAL_MS = 60_000
/** The burst of relay requests per client IP. It lets all machines behind one NAT reconnect after a power cut. */
const REQUESTS_BURST = 128
const ANSWER_INTERVAL_MS = 500

interface GroupMember extends RoomPlace {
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

export async function serveRooms(
  node: Libp2p,
  listeners: readonly Multiaddr[],
  { limits, quotas, refuse }: RelayPolicy,
): Promise<() => void> {
  const members = new Map<string, GroupMember>()
  const asked = new KeyedRateLimits(limits.maxRelayRate, Math.max(limits.maxRelayRate, REQUESTS_BURST))
  const relayed = new Map<Stream, RelayedPair>()
  const nameOf = ({ table, seat }: RoomPlace): string => `${table} ${seat}`

  const memberOf = (connection: Connection): GroupMember | undefined =>
    [...members.values()].find((member) => member.connection === connection)

  const pairOf = (one: RoomPlace, other: RoomPlace): string => [nameOf(one), nameOf(other)].sort().join()

  /** Returns the bandwidth quota for two machines, which their relayed stream and their relayed UDP traffic share. */
  const quotaOf = (pair: string): RelayQuota => {
    const quota = [...relayed.values()].find((each) => each.pair === pair)?.quota
    if (quota === undefined) throw new Error('the two machines have no relayed stream')
    return quota
  }

  const exceededBy = ({ table, client }: GroupMember): LimitName | null => {
    const all = [...members.values()]
    if (all.length >= limits.maxMachines) return 'maxMachines'
    if (all.filter((member) => member.table === table).length >= limits.maxMachinesPerCluster) {
      return 'maxMachinesPerCluster'
    }
    return all.filter((member) => member.client === client).length >= limits.maxMachinesPerAddress
      ? 'maxMachinesPerAddress'
      : null
  }

  const othersOf = ({ table, seat }: RoomPlace): readonly string[] =>
    shuffled([...members.values()].filter((other) => other.table === table && other.seat !== seat))
      .slice(0, OTHERS_MAX)
      .map((other) => other.seat)

  const serve = async (stream: Stream, connection: Connection): Promise<void> => {
    const asked = new TypedStream(stream, RELAY_CODEC)
    const timeout = (): AbortSignal => AbortSignal.timeout(SESSION_TIMEOUT_MS)
    const place = roomPlaceSchema.parse(JSON.parse(await asked.receive(textSchema, timeout())))
    const member: GroupMember = {
      ...place,
      connection,
      client: rateLimitKey(ipOf(connection.remoteAddr) ?? ''),
    }
    // Replace any stale session of the same machine, whose previous connection a NAT may have dropped.
    members.delete(nameOf(member))
    const limit = exceededBy(member)
    if (limit !== null) {
      await asked.send(JSON.stringify({ others: null, limit: refuse(limit) }))
      return await stream.close()
    }
    members.set(nameOf(member), member)
    try {
      for (;;) {
        await asked.send(JSON.stringify({ others: othersOf(member) }))
        await new Promise((resolve) => setTimeout(resolve, ANSWER_INTERVAL_MS))
        await asked.receive(textSchema, timeout())
      }
    } finally {
      if (members.get(nameOf(member)) === member) members.delete(nameOf(member))
    }
  }

  const relay = async (stream: Stream, connection: Connection): Promise<void> => {
    await relayStream(stream, (name): RelayTarget | 'absent' | `full ${string}` => {
      const now = performance.now()
      const from = memberOf(connection)
      const to = from && members.get(nameOf({ table: from.table, seat: name }))
      if (from === undefined || to === undefined || to === from) return 'absent'
      const names = [...new Set([from.table, from.client, to.client])]
      const limit = asked.take(from.client, now) ? quotas.exceeded(names) : 'maxRelayRate'
      if (limit !== null) return `full ${refuse(limit)}`
      const quota = quotas.take(names, now)
      relayed.set(stream, { pair: pairOf(from, to), quota })
      return {
        to: to.connection,
        from: from.seat,
        share: quota,
        ended: () => {
          relayed.delete(stream)
          quotas.giveBack(quota)
        },
      }
    })
  }

  await node.handle(
    ROOM_PROTOCOL,
    (stream, connection) => serve(stream, connection).catch((error: Error) => stream.abort(error)),
    { maxInboundStreams: 1 },
  )
  await node.handle(RELAY_PROTOCOL, relay, { maxInboundStreams: RELAYED_MAX })

  const udpRelay = new UdpRelay({
    allowance: { share: quotaOf },
    perOwner: RELAYED_MAX,
    isBlocked: (name) => !members.has(name),
    count: () => undefined,
  })
  const portObserver = new PortObserver()
  const sockets = await openUdpRelaySockets(listeners, {
    relay: udpRelay,
    count: () => undefined,
    onStray: (datagram, from, now) => portObserver.saw(datagram, from, now),
  })

  const ticket = async (stream: Stream, connection: Connection): Promise<void> => {
    await issueTicket(stream, await sockets.renew(), (seat) => {
      const from = memberOf(connection)
      if (from === undefined) return null
      return udpRelay.issue(nameOf(from), nameOf({ table: from.table, seat }), performance.now())
    })
  }

  await node.handle(TICKET_REQUEST.protocol, ticket, streamLimits(TICKET_REQUEST))

  const servePort = async (stream: Stream, connection: Connection): Promise<void> => {
    const member = memberOf(connection)
    if (member === undefined || (await sockets.renew()) === null) {
      throw new Error('no session or no UDP socket')
    }
    await portObserver.serve(stream, member.client)
  }

  await node.handle(
    PORT_PROTOCOL,
    (stream, connection) => servePort(stream, connection).catch((error: Error) => stream.abort(error)),
    { maxInboundStreams: 1 },
  )

  const idleTimer = setInterval(() => {
    const idleSince = performance.now() - STREAM_IDLE_TIMEOUT_MS
    for (const [stream, { quota }] of relayed) {
      if (quota.passedAt < idleSince) stream.abort(new Error('the relayed stream is idle'))
    }
  }, IDLE_CHECK_INTERVAL_MS)
  return () => {
    clearInterval(idleTimer)
    sockets.close()
  }
}
