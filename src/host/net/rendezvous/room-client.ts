/**
 * Keeps sessions with relaying rendezvous servers, through which machines connect when direct dials fail. The sessions
 * use libp2p nodes outside the private network, with ephemeral keys.
 *
 * A server groups the machines with the same token into a "room". A session never changes rooms, because that would
 * close its relayed connections. After a token rotation this machine joins the new token's room, and stays in the old
 * room for members that missed the rotation.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { Connection, Libp2p, Stream } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import { backOffMs } from '../../../core/base/back-off.ts'
import { nodeId } from '../../../core/base/ids.ts'
import { type Token, tableName } from '../../../core/base/token.ts'
import { asError } from '../../base/as-error.ts'
import { shuffled } from '../../base/shuffled.ts'
import type { Mesh } from '../mesh/mesh.ts'
import { type RelayTicket, requestTicket } from '../mesh/nat-traversal/udp-relay-tickets.ts'
import { RELAYED_MAX } from '../p2p/relay/relay-budget.ts'
import type { RendezvousRelay } from '../p2p/relay/relay-dialling.ts'
import {
  acceptOrReject,
  RELAYED_PROTOCOL,
  RelayRefusedError,
  requestRelay,
} from '../p2p/relay/relay-protocol.ts'
import { RELAY_CODEC, textSchema } from '../p2p/relay/relay-requests.ts'
import { TypedStream } from '../p2p/streams/typed-stream.ts'
import type { Network } from '../p2p/types.ts'
import { requestObservedPort } from './observed-port.ts'
import {
  OTHERS_BYTES_MAX,
  othersSchema,
  ROOM_KEEPALIVE_MS,
  ROOM_PROTOCOL,
  type RoomPlace,
} from './protocol.ts'
import type { ProxyAccess } from './proxy-transport.ts'
import { publicParts } from './public-node.ts'
import { groupByRendezvous } from './rendezvous-addresses.ts'

/**
 * How many relaying rendezvous servers to stay connected to. Every machine picks the first ones in its list, so that
 * machines have servers in common.
 */
const RENDEZVOUS_MAX = 3
/**
 * After token rotations, this machine stays registered at the rendezvous servers under this many old tokens, so that
 * members that missed a rotation can find it. The token in the configuration file is kept in addition.
 */
const OLD_ROOMS_MAX = 1
/** How many of the machines listed by a rendezvous server are dialled. They supply the addresses of the others. */
const DIALS_MAX = 8
/**
 * The timeout for a rendezvous server's response. It is long, because a timeout closes all connections relayed there.
 */
const ANSWER_MS = 20_000
const PAUSE_MIN_MS = 1_000
/**
 * The maximum backoff for reconnecting to a rendezvous server. It is short, because that server may be a site's only
 * route to the cluster.
 */
const PAUSE_MAX_MS = 30_000
/** How long `muster status` reports that a rendezvous server refused to relay a connection because of a limit. */
const REFUSAL_REPORTED_MS = 120_000

interface RoomClientOptions {
  /** Returns the known network tokens, newest first. */
  readonly tokens: () => readonly Token[]
  readonly network: Pick<Network, 'id' | 'connected' | 'upgradeStream'>
  readonly proxy?: ProxyAccess
}

export class RoomClient implements RendezvousRelay {
  readonly #options: RoomClientOptions
  readonly #rendezvous = new Map<string, readonly Multiaddr[]>()
  /** The rendezvous sessions of each network token, keyed by an ID derived from the token. The newest is last. */
  readonly #rooms = new Map<string, Room>()
  #isOver = false

  constructor(options: RoomClientOptions) {
    this.#options = options
  }

  joinAt(addresses: readonly string[]): void {
    for (const [id, each] of groupByRendezvous(addresses)) {
      if (this.#rendezvous.size < RENDEZVOUS_MAX) this.#rendezvous.set(id, each)
    }
    this.joinNewRooms()
  }

  joinNewRooms(): void {
    if (this.#isOver || this.#rendezvous.size === 0) return
    const tokens = new Map(this.#options.tokens().map((token) => [tableName(token, null), token]))
    for (const [name, token] of [...tokens].reverse()) {
      const room = this.#rooms.get(name) ?? new Room(token, this.#options)
      this.#rooms.set(name, room)
      room.joinAt(this.#rendezvous)
    }
    const oldRooms = [...this.#rooms].filter(([name]) => !tokens.has(name))
    for (const [name, room] of oldRooms.slice(0, -OLD_ROOMS_MAX)) {
      this.#rooms.delete(name)
      void room.stop().catch(() => undefined)
    }
  }

  get isOpen(): boolean {
    return this.#newestFirst().some(({ sessions }) => sessions.some((session) => session.isOpen))
  }

  /** The names of the capacity limits that rendezvous servers gave as their reason for refusing this machine. */
  get limits(): readonly string[] {
    return this.#newestFirst()[0]?.sessions.flatMap(({ limit }) => limit ?? []) ?? []
  }

  async meet(): Promise<number> {
    let met = 0
    for (const room of this.#newestFirst()) met += await room.meet()
    return met
  }

  reach(peer: string): Promise<Stream> {
    return this.#first(peer, (session, name) => session.reach(name))
  }

  /**
   * Requests an access ticket for a rendezvous server's UDP relay. Both peers try the servers in the same order, so
   * that they choose the same server.
   */
  relayTicket(peer: string): Promise<RelayTicket> {
    return this.#first(peer, (session, name) => session.relayTicket(name))
  }

  get connections(): readonly string[] {
    return this.#newestFirst().flatMap(({ sessions }) =>
      sessions.flatMap((session) => session.connection?.id ?? []),
    )
  }

  async ports(mesh: Pick<Mesh, 'beacon'>): Promise<ReadonlyMap<string, string>> {
    const sessions = this.#newestFirst()[0]?.sessions ?? []
    const asked = await Promise.allSettled(sessions.map((session) => session.port(mesh)))
    return new Map(asked.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : [])))
  }

  async stop(): Promise<void> {
    this.#isOver = true
    await Promise.all(this.#newestFirst().map((room) => room.stop()))
  }

  async #first<T>(peer: string, ask: (seat: RoomSession, name: string) => Promise<T>): Promise<T> {
    let reason: unknown = new Error('no rendezvous server relays connections')
    for (const { token, sessions } of this.#newestFirst()) {
      const name = tableName(token, nodeId(peer))
      for (const session of sessions) {
        try {
          return await ask(session, name)
        } catch (error) {
          reason = error
        }
      }
    }
    throw reason
  }

  #newestFirst(): readonly Room[] {
    return [...this.#rooms.values()].reverse()
  }
}

/**
 * Holds the rendezvous sessions for one token. Each token needs its own libp2p node, because a node has one connection
 * per server and a connection carries only one session.
 */
class Room {
  readonly token: Token
  readonly #network: RoomClientOptions['network']
  readonly #node: Promise<Libp2p>
  readonly #sessions = new Map<string, RoomSession>()
  readonly #ending = new AbortController()

  constructor(token: Token, { network, proxy }: RoomClientOptions) {
    this.token = token
    this.#network = network
    this.#node = this.#start(proxy)
  }

  get sessions(): readonly RoomSession[] {
    return [...this.#sessions.values()]
  }

  joinAt(rendezvous: ReadonlyMap<string, readonly Multiaddr[]>): void {
    const place = { table: tableName(this.token, null), seat: tableName(this.token, this.#network.id) }
    for (const [id, addresses] of rendezvous) {
      if (!this.#sessions.has(id)) {
        this.#sessions.set(id, new RoomSession(this.#node, addresses, place, this.#ending.signal))
      }
    }
  }

  async meet(): Promise<number> {
    const network = this.#network
    const known = new Set([network.id, ...network.connected()].map((peer) => tableName(this.token, peer)))
    let met = 0
    for (const session of this.sessions) {
      const others = await session.others().catch(() => [])
      const unconnected = others.filter((name) => !known.has(name))
      met += others.length - unconnected.length
      const dials = shuffled(unconnected)
        .slice(0, DIALS_MAX)
        .map(async (name) => {
          await network.upgradeStream(await session.reach(name), null)
          known.add(name)
          met += 1
        })
      await Promise.allSettled(dials)
    }
    return met
  }

  async stop(): Promise<void> {
    this.#ending.abort()
    await (await this.#node).stop()
  }

  async #start(proxy?: ProxyAccess): Promise<Libp2p> {
    const node = await createLibp2p({
      privateKey: await generateKeyPair('Ed25519'),
      ...publicParts(proxy),
      connectionManager: { reconnectRetries: 0 },
    })

    const take = async (stream: Stream): Promise<void> => {
      await acceptOrReject(stream, async (offered, signal) => {
        await offered.receive(textSchema, signal)
        // Accept every connection that the rendezvous server relays to us. That is safe, because the libp2p handshake
        // that follows verifies that the other machine has the network token.
        return () => void this.#network.upgradeStream(offered.frames.unwrap(), null).catch(() => undefined)
      })
    }

    await node.handle(RELAYED_PROTOCOL, take, { maxInboundStreams: RELAYED_MAX })
    return node
  }
}

interface OpenSession {
  readonly connection: Connection
  readonly conversation: TypedStream
  lost: () => void
}

class RoomSession {
  readonly #node: Promise<Libp2p>
  readonly #addresses: readonly Multiaddr[]
  readonly #place: RoomPlace
  #sessionLimit: string | null = null
  #refusal: { readonly limit: string; readonly until: number } | null = null
  #current: OpenSession | null = null
  #last: Promise<readonly string[]> = Promise.resolve([])

  constructor(node: Promise<Libp2p>, addresses: readonly Multiaddr[], place: RoomPlace, ending: AbortSignal) {
    this.#node = node
    this.#addresses = addresses
    this.#place = place
    void this.#run(ending)
  }

  get isOpen(): boolean {
    return this.#current !== null
  }

  get limit(): string | null {
    const refusal = this.#refusal
    return (
      this.#sessionLimit ?? (refusal !== null && performance.now() < refusal.until ? refusal.limit : null)
    )
  }

  get connection(): Connection | null {
    return this.#current?.connection ?? null
  }

  others(): Promise<readonly string[]> {
    this.#last = this.#last.catch(() => []).then(() => this.#ask())
    return this.#last
  }

  async reach(name: string): Promise<Stream> {
    const connection = this.#connection()
    try {
      return await requestRelay(name, connection, RELAYED_MAX)
    } catch (error) {
      // The rendezvous server did not answer, so a NAT may have dropped our connection to it. Test the connection by
      // requesting the list of other machines. If that request fails too, the client reconnects.
      if (!(error instanceof RelayRefusedError)) {
        void this.others().catch(() => undefined)
      } else if (error.limit !== null) {
        this.#refusal = { limit: error.limit, until: performance.now() + REFUSAL_REPORTED_MS }
      }
      throw error
    }
  }

  async relayTicket(name: string): Promise<RelayTicket> {
    return await requestTicket(name, this.#connection())
  }

  async port(mesh: Pick<Mesh, 'beacon'>): Promise<readonly [string, string]> {
    const connection = this.#connection()
    return [connection.remotePeer.toString(), await requestObservedPort(connection, this.#addresses, mesh)]
  }

  #connection(): Connection {
    if (this.#current === null) throw new Error('there is no session with the rendezvous server')
    return this.#current.connection
  }

  async #run(ending: AbortSignal): Promise<void> {
    for (let failures = 0; !ending.aborted; failures += 1) {
      try {
        for (; ; failures = 0) {
          await this.others()
          await this.#pause()
        }
      } catch {
        const pauseMs = backOffMs(failures + 1, PAUSE_MIN_MS, PAUSE_MAX_MS) * (0.75 + Math.random() / 2)
        await sleep(pauseMs, null, { signal: ending }).catch(() => undefined)
      }
    }
  }

  /**
   * Waits until a keepalive is due or the session is lost. It avoids `Promise.race`, which leaks memory when it is
   * called repeatedly with a long-lived promise.
   */
  #pause(): Promise<void> {
    return new Promise((resolve) => {
      const opened = this.#current
      if (opened === null) return resolve()
      const timer = setTimeout(resolve, ROOM_KEEPALIVE_MS)
      opened.lost = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }

  async #ask(): Promise<readonly string[]> {
    const signal = AbortSignal.timeout(ANSWER_MS)
    try {
      const isNew = this.#current === null
      const { conversation } = this.#current ?? (await this.#open(signal))
      await conversation.send(isNew ? JSON.stringify(this.#place) : 'who is here?')
      const { others, limit = 'the number of machines' } = othersSchema.parse(
        JSON.parse(await conversation.receive(textSchema, signal)),
      )
      this.#sessionLimit = others === null ? limit : null
      if (others === null) throw new Error('the rendezvous server is full')
      return others
    } catch (error) {
      this.#leave()
      throw error
    }
  }

  async #open(signal: AbortSignal): Promise<OpenSession> {
    const node = await this.#node
    const connection = await node.dial([...this.#addresses], { signal })
    const stream = await connection.newStream(ROOM_PROTOCOL, { signal }).catch((error: unknown) => {
      // The connection may be dead, and libp2p would return it again for the next dial.
      connection.abort(asError(error))
      throw error
    })
    const opened: OpenSession = {
      connection,
      conversation: new TypedStream(stream, { ...RELAY_CODEC, frameBytesMax: OTHERS_BYTES_MAX }),
      lost: () => undefined,
    }
    connection.addEventListener('close', () => {
      if (this.#current === opened) this.#current = null
      opened.lost()
    })
    this.#current = opened
    this.#refusal = null
    return opened
  }

  /** Closes a failed session, along with all connections that are relayed through it. */
  #leave(): void {
    this.#current?.connection.abort(new Error('the rendezvous session failed'))
    this.#current = null
  }
}
