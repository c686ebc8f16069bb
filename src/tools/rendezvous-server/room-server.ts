/**
 * The rendezvous server's relay. Machines in the same room may ask for each other, and get a stream spliced
 * here, to prove the token, and UDP for WireGuard. The server lacks the token, so a stranger gets no further
 * than at an open port.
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
import { streamLimits } from '../../host/net/p2p/streams/request-response.ts'
import { TypedStream } from '../../host/net/p2p/streams/typed-stream.ts'
import {
  OTHERS_MAX,
  PORT_PROTOCOL,
  ROOM_KEEPALIVE_MS,
  ROOM_PROTOCOL,
  type RoomPlace,
  roomPlaceSchema,
} from '../../host/net/rendezvous/protocol.ts'
import { PortObserver } from './port-observer.ts'
import { type RelayQuota, RelayQuotas } from './quotas.ts'

/** The other connections are for visits. */
const MEMBERS_MAX = 300
const ROOM_MEMBERS_MAX = 128
/** Machines behind one router. */
const CLIENT_MEMBERS_MAX = 64
const SILENT_MS = 3 * ROOM_KEEPALIVE_MS
/** The machines' signs of life are minutes apart at most. */
const IDLE_MS = 10 * 60_000
const LOOK_MS = 60_000
/** Per home: after a power cut it asks for all others at once. */
const ASKED_PER_SECOND = 2
const ASKED_AT_ONCE = 128
const ANSWERS_APART_MS = 500

interface RoomMember extends RoomPlace {
  readonly connection: Connection
  readonly client: string
}

interface RelayedPair {
  /** As the UDP relay names them. */
  readonly pair: string
  readonly quota: RelayQuota
}

export async function serveRooms(node: Libp2p, places: readonly Multiaddr[]): Promise<() => void> {
  const members = new Map<string, RoomMember>()
  const asked = new KeyedRateLimits(ASKED_PER_SECOND, ASKED_AT_ONCE)
  const quotas = new RelayQuotas()
  const relayed = new Map<Stream, RelayedPair>()
  const nameOf = ({ table, seat }: RoomPlace): string => `${table} ${seat}`

  const memberOf = (connection: Connection): RoomMember | undefined =>
    [...members.values()].find((member) => member.connection === connection)
  const pairOf = (one: RoomPlace, other: RoomPlace): string => [nameOf(one), nameOf(other)].sort().join()
  /** UDP counts for the stream that it belongs to. */
  const quotaOf = (pair: string): RelayQuota => {
    const quota = [...relayed.values()].find((each) => each.pair === pair)?.quota
    if (quota === undefined) throw new Error('nothing is carried between the two')
    return quota
  }

  const hasRoom = ({ table, client }: RoomMember): boolean => {
    const all = [...members.values()]
    return (
      all.length < MEMBERS_MAX &&
      all.filter((member) => member.table === table).length < ROOM_MEMBERS_MAX &&
      all.filter((member) => member.client === client).length < CLIENT_MEMBERS_MAX
    )
  }
  const othersOf = ({ table, seat }: RoomPlace): readonly string[] =>
    shuffled([...members.values()].filter((other) => other.table === table && other.seat !== seat))
      .slice(0, OTHERS_MAX)
      .map((other) => other.seat)

  const serve = async (stream: Stream, connection: Connection): Promise<void> => {
    const asked = new TypedStream(stream, RELAY_CODEC)
    const timeout = (): AbortSignal => AbortSignal.timeout(SILENT_MS)
    const place = roomPlaceSchema.parse(JSON.parse(await asked.receive(textSchema, timeout())))
    const member: RoomMember = {
      ...place,
      connection,
      client: rateLimitKey(ipOf(connection.remoteAddr) ?? ''),
    }
    // A machine whose router dropped its connection comes again.
    members.delete(nameOf(member))
    if (!hasRoom(member)) {
      await asked.send(JSON.stringify({ others: null }))
      return await stream.close()
    }
    members.set(nameOf(member), member)
    try {
      for (;;) {
        await asked.send(JSON.stringify({ others: othersOf(member) }))
        await new Promise((resolve) => setTimeout(resolve, ANSWERS_APART_MS))
        await asked.receive(textSchema, timeout())
      }
    } finally {
      if (members.get(nameOf(member)) === member) members.delete(nameOf(member))
    }
  }

  const relay = async (stream: Stream, connection: Connection): Promise<void> => {
    await relayStream(stream, (name): RelayTarget | 'absent' | 'full' => {
      const now = performance.now()
      const from = memberOf(connection)
      const to = from && members.get(nameOf({ table: from.table, seat: name }))
      if (from === undefined || to === undefined || to === from) return 'absent'
      const quota = asked.take(from.client, now)
        ? quotas.take([...new Set([from.table, from.client, to.client])], now)
        : null
      if (quota === null) return 'full'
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
  const sockets = await openUdpRelaySockets(places, {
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
  const tellPort = async (stream: Stream, connection: Connection): Promise<void> => {
    const member = memberOf(connection)
    if (member === undefined || (await sockets.renew()) === null) throw new Error('nothing can be seen')
    await portObserver.serve(stream, member.client)
  }
  await node.handle(
    PORT_PROTOCOL,
    (stream, connection) => tellPort(stream, connection).catch((error: Error) => stream.abort(error)),
    { maxInboundStreams: 1 },
  )

  const looking = setInterval(() => {
    const idleSince = performance.now() - IDLE_MS
    for (const [stream, { quota }] of relayed)
      if (quota.passedAt < idleSince) stream.abort(new Error('nothing passes'))
  }, LOOK_MS)
  return () => {
    clearInterval(looking)
    sockets.close()
  }
}
