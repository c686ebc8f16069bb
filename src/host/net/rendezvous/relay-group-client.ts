/**
 * Keeps sessions with relaying rendezvous servers, through which machines connect when direct dials fail. The sessions
 * use libp2p nodes outside the private network, with ephemeral keys.
 *
 * On a server, the machines with the same token form a relay group. A session never changes groups, because that would
 * close its relayed connections. After a token rotation this machine joins the new token's group, and stays in the old
 * group for members that missed the rotation.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { Connection, Libp2p, Stream } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import { backOffMs } from '../../../core/base/back-off.ts'
import { nodeId } from '../../../core/base/ids.ts'
import { rendezvousName, type Token } from '../../../core/base/token.ts'
import { asError } from '../../base/as-error.ts'
import { shuffled } from '../../base/shuffled.ts'
import type { Mesh } from '../mesh/mesh.ts'
import { type RelayTicket, requestTicket } from '../mesh/nat-traversal/udp-relay-tickets.ts'
import { RELAY_CONNECTIONS_MAX } from '../p2p/relay/relay-budget.ts'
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
  type GroupRegistration,
  MACHINE_LIST_BYTES_MAX,
  machineListSchema,
  RELAY_GROUP_PROTOCOL,
  SESSION_KEEPALIVE_INTERVAL_MS,
} from './protocol.ts'
import type { ProxyAccess } from './proxy-transport.ts'
import { publicNodeDefaults } from './public-node.ts'
import { groupByRendezvous } from './rendezvous-addresses.ts'

/**
 * How many relaying rendezvous servers to stay connected to. Every machine picks the first ones in its list, so that
 * machines have servers in common.
 */
const SERVERS_MAX = 3
/**
 * After token rotations, this machine stays registered at the rendezvous servers under this many old tokens, so that
 * members that missed a rotation can find it. The token in the configuration file is kept in addition.
 */
const OLD_GROUPS_MAX = 1
/** How many of the machines listed by a rendezvous server are dialled. They supply the addresses of the others. */
const DIALS_MAX = 8
/**
 * The timeout for a rendezvous server's response. It is long, because a timeout closes all connections relayed there.
 */
const RESPONSE_TIMEOUT_MS = 20_000
const BACKOFF_MIN_MS = 1_000
/**
 * The maximum backoff for reconnecting to a rendezvous server. It is short, because that server may be a site's only
 * route to the cluster.
 */
const BACKOFF_MAX_MS = 30_000
/** How long `muster status` reports that a rendezvous server refused to relay a connection because of a limit. */
const REFUSAL_TTL_MS = 120_000

interface RelayGroupClientOptions {
  /** Returns the known network tokens, newest first. */
  readonly tokens: () => readonly Token[]
  readonly network: Pick<Network, 'id' | 'connected' | 'upgradeStream'>
  readonly proxy?: ProxyAccess
}

export class RelayGroupClient implements RendezvousRelay {
  readonly #options: RelayGroupClientOptions
  readonly #servers = new Map<string, readonly Multiaddr[]>()
  /** The rendezvous sessions of each network token, keyed by an ID derived from the token. The newest is last. */
  readonly #groups = new Map<string, RelayGroup>()
  #isStopped = false

  constructor(options: RelayGroupClientOptions) {
    this.#options = options
  }

  joinAt(addresses: readonly string[]): void {
    for (const [id, serverAddresses] of groupByRendezvous(addresses)) {
      if (this.#servers.size < SERVERS_MAX) this.#servers.set(id, serverAddresses)
    }
    this.joinNewGroups()
  }

  joinNewGroups(): void {
    if (this.#isStopped || this.#servers.size === 0) return

    const tokens = new Map(this.#options.tokens().map((token) => [rendezvousName(token, null), token]))
    for (const [groupId, token] of [...tokens].reverse()) {
      const group = this.#groups.get(groupId) ?? new RelayGroup(token, this.#options)
      this.#groups.set(groupId, group)
      group.joinAt(this.#servers)
    }

    const oldGroups = [...this.#groups].filter(([groupId]) => !tokens.has(groupId))
    for (const [groupId, group] of oldGroups.slice(0, -OLD_GROUPS_MAX)) {
      this.#groups.delete(groupId)
      void group.stop().catch(() => undefined)
    }
  }

  get isOpen(): boolean {
    return this.#newestFirst().some(({ sessions }) => sessions.some((session) => session.isOpen))
  }

  /** The names of the capacity limits that rendezvous servers gave as their reason for refusing this machine. */
  get limits(): readonly string[] {
    return this.#newestFirst()[0]?.sessions.flatMap(({ limit }) => limit ?? []) ?? []
  }

  /** Connects to the machines that the servers list, and returns how many of them are connected. */
  async connectToListed(): Promise<number> {
    let connectedCount = 0
    for (const group of this.#newestFirst()) connectedCount += await group.connectToListed()
    return connectedCount
  }

  reach(peer: string): Promise<Stream> {
    return this.#trySessions(peer, (session, machineId) => session.reach(machineId))
  }

  /**
   * Requests an access ticket for a rendezvous server's UDP relay. Both peers try the servers in the same order, so
   * that they choose the same server.
   */
  relayTicket(peer: string): Promise<RelayTicket> {
    return this.#trySessions(peer, (session, machineId) => session.relayTicket(machineId))
  }

  /** The IDs of the open connections to rendezvous servers. */
  get connections(): readonly string[] {
    return this.#newestFirst().flatMap(({ sessions }) =>
      sessions.flatMap((session) => session.connection?.id ?? []),
    )
  }

  /** Returns the `ip:port` at which each rendezvous server, keyed by peer ID, sees this machine's WireGuard packets. */
  async ports(mesh: Pick<Mesh, 'setBeacon'>): Promise<ReadonlyMap<string, string>> {
    const sessions = this.#newestFirst()[0]?.sessions ?? []
    const results = await Promise.allSettled(sessions.map((session) => session.discoverPort(mesh)))
    return new Map(results.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : [])))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await Promise.all(this.#newestFirst().map((group) => group.stop()))
  }

  async #trySessions<T>(
    peer: string,
    request: (session: ServerSession, machineId: string) => Promise<T>,
  ): Promise<T> {
    let lastError: unknown = new Error('no rendezvous server relays connections')
    for (const { token, sessions } of this.#newestFirst()) {
      const machineId = rendezvousName(token, nodeId(peer))
      for (const session of sessions) {
        try {
          return await request(session, machineId)
        } catch (error) {
          lastError = error
        }
      }
    }
    throw lastError
  }

  #newestFirst(): readonly RelayGroup[] {
    return [...this.#groups.values()].reverse()
  }
}

/**
 * Holds the rendezvous sessions for one token. Each token needs its own libp2p node, because a node has one connection
 * per server and a connection carries only one session.
 */
class RelayGroup {
  readonly token: Token
  readonly #network: RelayGroupClientOptions['network']
  readonly #node: Promise<Libp2p>
  readonly #sessions = new Map<string, ServerSession>()
  readonly #stopping = new AbortController()

  constructor(token: Token, { network, proxy }: RelayGroupClientOptions) {
    this.token = token
    this.#network = network
    this.#node = this.#start(proxy)
  }

  get sessions(): readonly ServerSession[] {
    return [...this.#sessions.values()]
  }

  joinAt(servers: ReadonlyMap<string, readonly Multiaddr[]>): void {
    const registration = {
      // On the wire, `table` is the relay group's ID, and `seat` is this machine's ID in that group.
      table: rendezvousName(this.token, null),
      seat: rendezvousName(this.token, this.#network.id),
    }
    for (const [id, addresses] of servers) {
      if (!this.#sessions.has(id)) {
        this.#sessions.set(id, new ServerSession(this.#node, addresses, registration, this.#stopping.signal))
      }
    }
  }

  async connectToListed(): Promise<number> {
    const network = this.#network
    const connectedIds = new Set(
      [network.id, ...network.connected()].map((peer) => rendezvousName(this.token, peer)),
    )
    let connectedCount = 0

    for (const session of this.sessions) {
      const listedIds = await session.listMachines().catch(() => [])
      const unconnected = listedIds.filter((machineId) => !connectedIds.has(machineId))
      connectedCount += listedIds.length - unconnected.length

      const dials = shuffled(unconnected)
        .slice(0, DIALS_MAX)
        .map(async (machineId) => {
          await network.upgradeStream(await session.reach(machineId), null)
          connectedIds.add(machineId)
          connectedCount += 1
        })
      await Promise.allSettled(dials)
    }
    return connectedCount
  }

  async stop(): Promise<void> {
    this.#stopping.abort()
    await (await this.#node).stop()
  }

  async #start(proxy?: ProxyAccess): Promise<Libp2p> {
    const node = await createLibp2p({
      privateKey: await generateKeyPair('Ed25519'),
      ...publicNodeDefaults(proxy),
      connectionManager: { reconnectRetries: 0 },
    })

    const acceptRelayed = async (stream: Stream): Promise<void> => {
      await acceptOrReject(stream, async (offer, signal) => {
        await offer.receive(textSchema, signal)
        // Accept every connection that the rendezvous server relays to us. That is safe, because the libp2p handshake
        // that follows verifies that the other machine has the network token.
        return () => void this.#network.upgradeStream(offer.frames.unwrap(), null).catch(() => undefined)
      })
    }

    await node.handle(RELAYED_PROTOCOL, acceptRelayed, { maxInboundStreams: RELAY_CONNECTIONS_MAX })
    return node
  }
}

interface OpenSession {
  readonly connection: Connection
  readonly conversation: TypedStream
  onLost: () => void
}

class ServerSession {
  readonly #node: Promise<Libp2p>
  readonly #addresses: readonly Multiaddr[]
  readonly #registration: GroupRegistration
  #sessionLimit: string | null = null
  #refusal: { readonly limit: string; readonly until: number } | null = null
  #current: OpenSession | null = null
  #lastQuery: Promise<readonly string[]> = Promise.resolve([])

  constructor(
    node: Promise<Libp2p>,
    addresses: readonly Multiaddr[],
    registration: GroupRegistration,
    stopSignal: AbortSignal,
  ) {
    this.#node = node
    this.#addresses = addresses
    this.#registration = registration
    void this.#run(stopSignal)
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

  listMachines(): Promise<readonly string[]> {
    this.#lastQuery = this.#lastQuery.catch(() => []).then(() => this.#queryMachines())
    return this.#lastQuery
  }

  async reach(machineId: string): Promise<Stream> {
    const connection = this.#requireConnection()
    try {
      return await requestRelay(machineId, connection, RELAY_CONNECTIONS_MAX)
    } catch (error) {
      // The rendezvous server did not answer, so a NAT may have dropped our connection to it. Test the connection by
      // requesting the list of other machines. If that request fails too, the client reconnects.
      if (!(error instanceof RelayRefusedError)) {
        void this.listMachines().catch(() => undefined)
      } else if (error.limit !== null) {
        this.#refusal = { limit: error.limit, until: performance.now() + REFUSAL_TTL_MS }
      }
      throw error
    }
  }

  async relayTicket(machineId: string): Promise<RelayTicket> {
    return await requestTicket(machineId, this.#requireConnection())
  }

  async discoverPort(mesh: Pick<Mesh, 'setBeacon'>): Promise<readonly [string, string]> {
    const connection = this.#requireConnection()
    return [connection.remotePeer.toString(), await requestObservedPort(connection, this.#addresses, mesh)]
  }

  #requireConnection(): Connection {
    if (this.#current === null) throw new Error('there is no session with the rendezvous server')
    return this.#current.connection
  }

  async #run(stopSignal: AbortSignal): Promise<void> {
    for (let failures = 0; !stopSignal.aborted; failures += 1) {
      try {
        for (; ; failures = 0) {
          await this.listMachines()
          await this.#waitForKeepalive()
        }
      } catch {
        const delayMs = backOffMs(failures + 1, BACKOFF_MIN_MS, BACKOFF_MAX_MS) * (0.75 + Math.random() / 2)
        await sleep(delayMs, null, { signal: stopSignal }).catch(() => undefined)
      }
    }
  }

  /**
   * Waits until a keepalive is due or the session is lost. It avoids `Promise.race`, which leaks memory when it is
   * called repeatedly with a long-lived promise.
   */
  #waitForKeepalive(): Promise<void> {
    return new Promise((resolve) => {
      const session = this.#current
      if (session === null) return resolve()
      const timer = setTimeout(resolve, SESSION_KEEPALIVE_INTERVAL_MS)
      session.onLost = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }

  async #queryMachines(): Promise<readonly string[]> {
    const signal = AbortSignal.timeout(RESPONSE_TIMEOUT_MS)
    try {
      const isNew = this.#current === null
      const { conversation } = this.#current ?? (await this.#open(signal))
      await conversation.send(isNew ? JSON.stringify(this.#registration) : 'who is here?')

      const { others: listedIds, limit = 'the number of machines' } = machineListSchema.parse(
        JSON.parse(await conversation.receive(textSchema, signal)),
      )
      this.#sessionLimit = listedIds === null ? limit : null
      if (listedIds === null) throw new Error('the rendezvous server is full')
      return listedIds
    } catch (error) {
      this.#closeSession()
      throw error
    }
  }

  async #open(signal: AbortSignal): Promise<OpenSession> {
    const node = await this.#node
    const connection = await node.dial([...this.#addresses], { signal })
    const stream = await connection.newStream(RELAY_GROUP_PROTOCOL, { signal }).catch((error: unknown) => {
      // The connection may be dead, and libp2p would return it again for the next dial.
      connection.abort(asError(error))
      throw error
    })

    const session: OpenSession = {
      connection,
      conversation: new TypedStream(stream, { ...RELAY_CODEC, frameBytesMax: MACHINE_LIST_BYTES_MAX }),
      onLost: () => undefined,
    }
    connection.addEventListener('close', () => {
      if (this.#current === session) this.#current = null
      session.onLost()
    })

    this.#current = session
    this.#refusal = null
    return session
  }

  /** Closes a failed session, along with all connections that are relayed through it. */
  #closeSession(): void {
    this.#current?.connection.abort(new Error('the rendezvous session failed'))
    this.#current = null
  }
}
