/**
 * Relays operators' connections to servers behind NAT. A server is registered under the key of its TLS certificate, so
 * nobody else can take its place. Only the keys that a server announces can use its share of the limits.
 */
import { randomUUID } from 'node:crypto'
import type { Socket } from 'node:net'
import { Transform } from 'node:stream'
import { setBounded } from '../../core/base/bounded-map.ts'
import type { NodeId } from '../../core/base/ids.ts'
import {
  type Announcement,
  HEARTBEAT_TIMEOUT_MS,
  heartbeatSchema,
  RELAY_ANSWER_TIMEOUT_MS,
  RELAYED_SERVERS_MAX,
  type RelayAnswer,
  type RelayRequest,
  readMessage,
  sendMessage,
} from '../../host/api/remote/relay-protocol.ts'
import { isValidSiteProof } from '../../host/api/remote/site-key.ts'
import { joinSockets } from '../../host/api/tunnel.ts'
import { MultiMap } from '../../host/base/multi-map.ts'
import { RateLimit } from '../../host/base/rate-limit.ts'
import { createConnectionLimiter, type LimitName } from './limits.ts'
import { type RelayPolicy, type RelayQuota, RelayQuotas } from './quotas.ts'
import { ServerPool } from './server-pool.ts'

/** How long a server may take to accept a connection. The client waits slightly longer for the answer. */
const ACCEPT_TIMEOUT_MS = RELAY_ANSWER_TIMEOUT_MS - 1_000
/** The limit on registrations per server. A server registers once for each configured address of this rendezvous. */
const REGISTRATIONS_PER_SERVER = 3
const HEARTBEATS_PER_SECOND = 1
const HEARTBEATS_BURST = 64

interface Caller {
  readonly socket: Socket
  readonly id: NodeId
  /** The caller's IPv4 address or IPv6 /64 prefix. */
  readonly address: string
}

interface LastSeen {
  readonly id: NodeId
  announcement: Announcement
  seenAt: number
  /** The limit that the server's last registration attempt exceeded, if the attempt was refused. */
  readonly limit?: string
}

interface Registration extends Caller, LastSeen {
  readonly clients: Set<Caller>
  pool: ServerPool<Registration>
}

export class RemoteRelay {
  readonly #policy: RelayPolicy
  readonly #onlineServers = new MultiMap<Registration>()
  /** The latest registration attempt of each server that is no longer, or not yet, registered. */
  readonly #offlineServers = new Map<NodeId, LastSeen>()
  /** Indexes the online and offline servers by the site IDs that they announced. */
  readonly #bySite = new MultiMap<LastSeen>()
  readonly #publicPool: ServerPool<Registration>
  /** Holds the servers that an `--operator` key has asked for. Strangers cannot use up this pool's limits. */
  readonly #reservedPool: ServerPool<Registration>
  /** The server IDs and site IDs that an `--operator` key has asked for. */
  readonly #reservedIds = new Map<NodeId, true>()
  /** The connections that wait for their server, keyed by server ID and ticket. */
  readonly #waitingConnections = new Map<string, (socket: Socket) => void>()
  /** Limits the rate of signature checks, because they block the event loop. */
  readonly #mayVerify: (address: string) => boolean

  constructor(policy: RelayPolicy) {
    this.#policy = policy
    this.#publicPool = new ServerPool(policy.limits, policy.quotas)
    this.#reservedPool = new ServerPool(policy.limits, new RelayQuotas(policy.limits))
    this.#mayVerify = createConnectionLimiter(policy.limits)
  }

  async serve(caller: Caller, request: RelayRequest): Promise<void> {
    switch (request.kind) {
      case 'register':
        return await this.#register(caller, this.#verifyAnnouncement(caller, request.announcement))
      case 'lookup':
        this.#reserve(caller, request.site)
        return answerAndClose(caller, this.#lookUp(request.site))
      case 'connect':
        this.#reserve(caller, request.server)
        return await this.#connect(caller, request.server)
      case 'accept': {
        const accept = this.#waitingConnections.get(`${caller.id} ${request.ticket}`)
        if (accept === undefined) throw new Error('no client waits for this ticket')
        return accept(caller.socket)
      }
    }
  }

  /** Records a server ID or site ID that an `--operator` key asks for, and moves the server to the reserved pool. */
  #reserve(client: Caller, id: NodeId): void {
    const { operators, limits } = this.#policy
    if (!operators.includes(client.id)) return

    setBounded(this.#reservedIds, id, true, RELAYED_SERVERS_MAX * limits.maxMachines)
    for (const server of this.#onlineServers.get(id)) {
      this.#publicPool.delete(server)
      server.pool = this.#reservedPool
      server.pool.add(server)
    }
  }

  async #register(caller: Caller, announcement: Announcement): Promise<void> {
    const { id, address } = caller
    const pool = this.#reservedIds.has(id) ? this.#reservedPool : this.#publicPool
    const evict = (server: Registration): void => this.#unregister(server, new Error('was replaced'))

    // A server may reconnect before its dead connection times out. At a limit, the new registration replaces the old.
    const [oldest, ...newer] = this.#onlineServers.get(id)
    // `newer.length + 1` counts this server's registrations, and `makeRoom` returns a limit if the pool has no room.
    if (oldest && (newer.length + 1 >= REGISTRATIONS_PER_SERVER || pool.makeRoom(address, evict))) {
      evict(oldest)
    }

    const exceededLimit = pool.makeRoom(address, evict)
    const seenAt = performance.now()
    if (exceededLimit !== null) {
      const limit = this.#policy.reportLimit(exceededLimit)
      this.#rememberOffline({ id, announcement, seenAt, limit })
      return answerAndClose(caller, { kind: 'limit', limit })
    }

    const server: Registration = { ...caller, announcement, seenAt, pool, clients: new Set() }
    pool.add(server)
    this.#forgetOffline(id)
    this.#onlineServers.add(id, server)
    this.#updateSiteIndex('add', server)

    await this.#answerHeartbeats(server).finally(() => this.#unregister(server))
  }

  async #answerHeartbeats(server: Registration): Promise<void> {
    const heartbeats = new RateLimit(HEARTBEATS_PER_SECOND, HEARTBEATS_BURST, server.seenAt)
    while (heartbeats.take(1, server.seenAt)) {
      sendMessage(server.socket, { kind: 'ok' })
      const { announcement } = await readMessage(server.socket, heartbeatSchema, HEARTBEAT_TIMEOUT_MS)
      server.seenAt = performance.now()

      if (announcement === undefined || server.socket.destroyed) continue
      this.#updateSiteIndex('delete', server)
      server.announcement = this.#verifyAnnouncement(server, announcement)
      this.#updateSiteIndex('add', server)
    }
  }

  #verifyAnnouncement(caller: Caller, announcement: Announcement): Announcement {
    for (const { site, proof } of announcement.sites) {
      if (!this.#mayVerify(caller.address)) {
        this.#refuse(caller, 'maxConnectionRate')
        throw new Error('the server has exceeded the rate limit on signature checks')
      }
      if (!isValidSiteProof(site, caller.id, proof)) {
        throw new Error('the server does not have the key of this site')
      }
    }
    return announcement
  }

  #unregister(server: Registration, error?: Error): void {
    const { id, socket, clients, announcement, seenAt } = server
    if (!this.#onlineServers.get(id).has(server)) return
    socket.destroy(error)

    // Close the connections to a server that has left. If it left cleanly, first allow time for its last responses.
    setTimeout(
      () => {
        for (const client of clients) client.socket.destroy()
      },
      socket.errored ? 0 : RELAY_ANSWER_TIMEOUT_MS,
    ).unref()

    server.pool.delete(server)
    this.#onlineServers.delete(id, server)
    this.#updateSiteIndex('delete', server)
    this.#rememberOffline({ id, announcement, seenAt })
  }

  #rememberOffline(lastSeen: LastSeen): void {
    if (this.#onlineServers.get(lastSeen.id).size > 0) return

    this.#forgetOffline(lastSeen.id)
    this.#offlineServers.set(lastSeen.id, lastSeen)
    this.#updateSiteIndex('add', lastSeen)
    if (this.#offlineServers.size <= this.#policy.limits.maxMachines) return

    // Forget strangers' servers first, so that an `--operator` key can still look up its own refused servers.
    const isStranger = ({ id, announcement }: LastSeen): boolean =>
      ![id, ...sitesOf(announcement)].some((announcedId) => this.#reservedIds.has(announcedId))

    const [oldest = lastSeen] = this.#offlineServers.values()
    this.#forgetOffline((this.#offlineServers.values().find(isStranger) ?? oldest).id)
  }

  #forgetOffline(id: NodeId): void {
    const lastSeen = this.#offlineServers.get(id)
    if (lastSeen !== undefined) this.#updateSiteIndex('delete', lastSeen)
    this.#offlineServers.delete(id)
  }

  #updateSiteIndex(change: 'add' | 'delete', server: LastSeen): void {
    for (const site of sitesOf(server.announcement)) this.#bySite[change](site, server)
  }

  #lookUp(siteId: NodeId): RelayAnswer {
    const announcements = new Map(
      [...this.#bySite.get(siteId)].map(({ id, announcement }) => [id, announcement]),
    )
    // List the online servers first.
    const servers = [...announcements]
      .sort(([a], [b]) => Number(this.#offlineServers.has(a)) - Number(this.#offlineServers.has(b)))
      .map(([id, { sites }]) => ({ id, proof: sites.find(({ site }) => site === siteId)?.proof ?? '' }))
    return { kind: 'servers', servers: servers.slice(0, RELAYED_SERVERS_MAX) }
  }

  async #connect(client: Caller, id: NodeId): Promise<void> {
    const { limits } = this.#policy
    const server = [...this.#onlineServers.get(id)].at(-1)
    if (server === undefined) {
      const lastSeen = this.#offlineServers.get(id)
      // Only a key that the server has announced may learn when the server was last seen.
      const offlineForMs = lastSeen?.announcement.keys?.includes(client.id)
        ? Math.round(performance.now() - lastSeen.seenAt)
        : null
      if (lastSeen?.limit && offlineForMs !== null && offlineForMs < HEARTBEAT_TIMEOUT_MS) {
        return answerAndClose(client, { kind: 'limit', limit: lastSeen.limit })
      }
      return answerAndClose(client, { kind: 'offline', forMs: offlineForMs })
    }

    const { announcement, clients, address, pool } = server
    if (announcement.keys === null) return answerAndClose(client, { kind: 'no-cluster' })
    if (!announcement.keys.includes(client.id)) return answerAndClose(client, { kind: 'unknown-key' })
    if ([...clients].filter((other) => other.id === client.id).length >= limits.maxConnectionsPerKey) {
      return this.#refuse(client, 'maxConnectionsPerKey')
    }
    const limit = pool.exceededBy(server)
    if (limit !== null) return this.#refuse(client, limit)

    // Count the connection against the server's IP only, because one operator may connect to many sites at once.
    const quota = pool.quotas.acquire([address], performance.now())
    clients.add(client)
    try {
      const serverSocket = await this.#offerConnection(server, client)
      if (serverSocket === null) return answerAndClose(client, { kind: 'no-answer' })
      sendMessage(client.socket, { kind: 'ok' })
      await relaySockets([client.socket, serverSocket], quota)
    } finally {
      clients.delete(client)
      pool.quotas.release(quota)
    }
  }

  /** Asks the server to open a connection for a client. Returns null if the server does not do so in time. */
  #offerConnection(server: Registration, client: Caller): Promise<Socket | null> {
    const ticket = randomUUID()
    const key = `${server.id} ${ticket}`
    return new Promise((resolve) => {
      const finishWaiting = (socket: Socket | null): void => {
        clearTimeout(timer)
        this.#waitingConnections.delete(key)
        resolve(socket)
      }

      const timer = setTimeout(finishWaiting, ACCEPT_TIMEOUT_MS, null).unref()
      this.#waitingConnections.set(key, finishWaiting)
      sendMessage(server.socket, { kind: 'incoming', ticket, key: client.id })
    })
  }

  #refuse(caller: Caller, name: LimitName): void {
    answerAndClose(caller, { kind: 'limit', limit: this.#policy.reportLimit(name) })
  }
}

const sitesOf = ({ sites }: Announcement): NodeId[] => sites.map(({ site }) => site)

function answerAndClose({ socket }: Caller, answer: RelayAnswer): void {
  sendMessage(socket, answer)
  socket.destroySoon()
}

/** Copies data between two sockets within a bandwidth quota. Resolves when both sockets have closed. */
async function relaySockets(sockets: readonly [Socket, Socket], quota: RelayQuota): Promise<void> {
  const throttle = (): Transform =>
    new Transform({
      transform(chunk: Buffer, _, done) {
        if (quota.chargeData(chunk.length)) done(null, chunk)
        else void quota.waitForBudget().then(() => done(null, chunk))
      },
    })

  joinSockets(...sockets, throttle)

  const closed = sockets.map(
    (socket) => socket.destroyed || new Promise((resolve) => socket.once('close', resolve)),
  )
  await Promise.race(closed)
  // Close the second socket after a timeout, because its peer may never read the remaining data.
  using _timeout = setTimeout(() => sockets.map((socket) => socket.destroy()), HEARTBEAT_TIMEOUT_MS)
  await Promise.all(closed)
}
