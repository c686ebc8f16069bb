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
  ANSWER_MS,
  type Announcement,
  HEARTBEAT_TIMEOUT_MS,
  heartbeatSchema,
  type RelayAnswer,
  type RelayRequest,
  readMessage,
  SERVERS_MAX,
  sendMessage,
} from '../../host/api/remote/relay-protocol.ts'
import { isSiteProof } from '../../host/api/remote/site-key.ts'
import { joinSockets } from '../../host/api/tunnel.ts'
import { MultiMap } from '../../host/base/multi-map.ts'
import { RateLimit } from '../../host/base/rate-limit.ts'
import { connectionRate, type LimitName } from './limits.ts'
import { type RelayPolicy, type RelayQuota, RelayQuotas } from './quotas.ts'
import { ServerPool } from './server-pool.ts'

/** How long a server may take to accept a connection. The client waits slightly longer for the answer. */
const ACCEPT_MS = ANSWER_MS - 1_000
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
  readonly #online = new MultiMap<Registration>()
  /** The latest registration attempt of each server that is no longer, or not yet, registered. */
  readonly #offline = new Map<NodeId, LastSeen>()
  /** Indexes the online and offline servers by the site IDs that they announced. */
  readonly #bySite = new MultiMap<LastSeen>()
  readonly #public: ServerPool<Registration>
  /** Holds the servers that an `--operator` key has asked for. Strangers cannot use up this pool's limits. */
  readonly #reserved: ServerPool<Registration>
  /** The server IDs and site IDs that an `--operator` key has asked for. */
  readonly #reservedIds = new Map<NodeId, true>()
  /** The connections that wait for their server, keyed by server ID and ticket. */
  readonly #waiting = new Map<string, (socket: Socket) => void>()
  /** Limits the rate of signature checks, because they block the event loop. */
  readonly #mayVerify: (address: string) => boolean

  constructor(policy: RelayPolicy) {
    this.#policy = policy
    this.#public = new ServerPool(policy.limits, policy.quotas)
    this.#reserved = new ServerPool(policy.limits, new RelayQuotas(policy.limits))
    this.#mayVerify = connectionRate(policy.limits)
  }

  async serve(caller: Caller, request: RelayRequest): Promise<void> {
    switch (request.kind) {
      case 'register':
        return await this.#register(caller, this.#verified(caller, request.announcement))
      case 'lookup':
        this.#reserve(caller, request.site)
        return finish(caller, this.#lookUp(request.site))
      case 'connect':
        this.#reserve(caller, request.server)
        return await this.#connect(caller, request.server)
      case 'accept': {
        const accept = this.#waiting.get(`${caller.id} ${request.ticket}`)
        if (accept === undefined) throw new Error('no client waits for this ticket')
        return accept(caller.socket)
      }
    }
  }

  /** Records a server ID or site ID that an `--operator` key asks for, and moves the server to the reserved pool. */
  #reserve(client: Caller, id: NodeId): void {
    const { operators, limits } = this.#policy
    if (!operators.includes(client.id)) return
    setBounded(this.#reservedIds, id, true, SERVERS_MAX * limits.maxMachines)
    for (const server of this.#online.get(id)) {
      this.#public.delete(server)
      server.pool = this.#reserved
      server.pool.add(server)
    }
  }

  async #register(caller: Caller, announcement: Announcement): Promise<void> {
    const { id, address } = caller
    const pool = this.#reservedIds.has(id) ? this.#reserved : this.#public
    const evict = (server: Registration): void => this.#unregister(server, new Error('was replaced'))
    // A server may reconnect before its dead connection times out. At a limit, the new registration replaces the old.
    const [oldest, ...newer] = this.#online.get(id)
    if (oldest && (newer.length + 1 >= REGISTRATIONS_PER_SERVER || pool.makeRoom(address, evict))) {
      evict(oldest)
    }
    const exceeded = pool.makeRoom(address, evict)
    const seenAt = performance.now()
    if (exceeded !== null) {
      const limit = this.#policy.refuse(exceeded)
      this.#remember({ id, announcement, seenAt, limit })
      return finish(caller, { kind: 'limit', limit })
    }
    const server: Registration = { ...caller, announcement, seenAt, pool, clients: new Set() }
    pool.add(server)
    this.#forget(id)
    this.#online.add(id, server)
    this.#index('add', server)
    await this.#answerHeartbeats(server).finally(() => this.#unregister(server))
  }

  async #answerHeartbeats(server: Registration): Promise<void> {
    const heartbeats = new RateLimit(HEARTBEATS_PER_SECOND, HEARTBEATS_BURST, server.seenAt)
    while (heartbeats.take(1, server.seenAt)) {
      sendMessage(server.socket, { kind: 'ok' })
      const { announcement } = await readMessage(server.socket, heartbeatSchema, HEARTBEAT_TIMEOUT_MS)
      server.seenAt = performance.now()
      if (announcement === undefined || server.socket.destroyed) continue
      this.#index('delete', server)
      server.announcement = this.#verified(server, announcement)
      this.#index('add', server)
    }
  }

  #verified(caller: Caller, announcement: Announcement): Announcement {
    for (const { site, proof } of announcement.sites) {
      if (!this.#mayVerify(caller.address)) {
        this.#refuse(caller, 'maxConnectionRate')
        throw new Error('the server has exceeded the rate limit on signature checks')
      }
      if (!isSiteProof(site, caller.id, proof)) {
        throw new Error('the server does not have the key of this site')
      }
    }
    return announcement
  }

  #unregister(server: Registration, error?: Error): void {
    const { id, socket, clients, announcement, seenAt } = server
    if (!this.#online.get(id).has(server)) return
    socket.destroy(error)
    // Close the connections to a server that has left. If it left cleanly, first allow time for its last responses.
    setTimeout(
      () => {
        for (const client of clients) client.socket.destroy()
      },
      socket.errored ? 0 : ANSWER_MS,
    ).unref()
    server.pool.delete(server)
    this.#online.delete(id, server)
    this.#index('delete', server)
    this.#remember({ id, announcement, seenAt })
  }

  #remember(last: LastSeen): void {
    if (this.#online.get(last.id).size > 0) return
    this.#forget(last.id)
    this.#offline.set(last.id, last)
    this.#index('add', last)
    if (this.#offline.size <= this.#policy.limits.maxMachines) return

    // Forget strangers' servers first, so that an `--operator` key can still look up its own refused servers.
    const isStranger = ({ id, announcement }: LastSeen): boolean =>
      ![id, ...sitesOf(announcement)].some((each) => this.#reservedIds.has(each))

    const [oldest = last] = this.#offline.values()
    this.#forget((this.#offline.values().find(isStranger) ?? oldest).id)
  }

  #forget(id: NodeId): void {
    const last = this.#offline.get(id)
    if (last !== undefined) this.#index('delete', last)
    this.#offline.delete(id)
  }

  #index(change: 'add' | 'delete', server: LastSeen): void {
    for (const site of sitesOf(server.announcement)) this.#bySite[change](site, server)
  }

  #lookUp(wanted: NodeId): RelayAnswer {
    const announced = new Map([...this.#bySite.get(wanted)].map(({ id, announcement }) => [id, announcement]))
    const servers = [...announced]
      .sort(([a], [b]) => Number(this.#offline.has(a)) - Number(this.#offline.has(b)))
      .map(([id, { sites }]) => ({ id, proof: sites.find(({ site }) => site === wanted)?.proof ?? '' }))
    return { kind: 'servers', servers: servers.slice(0, SERVERS_MAX) }
  }

  async #connect(client: Caller, id: NodeId): Promise<void> {
    const { limits } = this.#policy
    const server = [...this.#online.get(id)].at(-1)
    if (server === undefined) {
      const last = this.#offline.get(id)
      const forMs = last?.announcement.keys?.includes(client.id)
        ? Math.round(performance.now() - last.seenAt)
        : null
      if (last?.limit && forMs !== null && forMs < HEARTBEAT_TIMEOUT_MS) {
        return finish(client, { kind: 'limit', limit: last.limit })
      }
      return finish(client, { kind: 'offline', forMs })
    }
    const { announcement, clients, address, pool } = server
    if (announcement.keys === null) return finish(client, { kind: 'no-cluster' })
    if (!announcement.keys.includes(client.id)) return finish(client, { kind: 'unknown-key' })
    if ([...clients].filter((other) => other.id === client.id).length >= limits.maxConnectionsPerKey) {
      return this.#refuse(client, 'maxConnectionsPerKey')
    }
    const limit = pool.exceededBy(server)
    if (limit !== null) return this.#refuse(client, limit)
    // Count the connection against the server's IP only, because one operator may connect to many sites at once.
    const quota = pool.quotas.take([address], performance.now())
    clients.add(client)
    try {
      const accepted = await this.#offer(server, client)
      if (accepted === null) return finish(client, { kind: 'no-answer' })
      sendMessage(client.socket, { kind: 'ok' })
      await relay([client.socket, accepted], quota)
    } finally {
      clients.delete(client)
      pool.quotas.giveBack(quota)
    }
  }

  /** Asks the server to open a connection for a client. Returns null if the server does not do so in time. */
  #offer(server: Registration, client: Caller): Promise<Socket | null> {
    const ticket = randomUUID()
    const key = `${server.id} ${ticket}`
    return new Promise((resolve) => {
      const settle = (socket: Socket | null): void => {
        clearTimeout(timer)
        this.#waiting.delete(key)
        resolve(socket)
      }

      const timer = setTimeout(settle, ACCEPT_MS, null).unref()
      this.#waiting.set(key, settle)
      sendMessage(server.socket, { kind: 'incoming', ticket, key: client.id })
    })
  }

  #refuse(caller: Caller, name: LimitName): void {
    finish(caller, { kind: 'limit', limit: this.#policy.refuse(name) })
  }
}

const sitesOf = ({ sites }: Announcement): NodeId[] => sites.map(({ site }) => site)

function finish({ socket }: Caller, answer: RelayAnswer): void {
  sendMessage(socket, answer)
  socket.destroySoon()
}

/** Copies data between two sockets within a bandwidth quota. Resolves when both sockets have closed. */
async function relay(sockets: readonly [Socket, Socket], quota: RelayQuota): Promise<void> {
  const throttle = (): Transform =>
    new Transform({
      transform(chunk: Buffer, _, done) {
        if (quota.passed(chunk.length)) done(null, chunk)
        else void quota.waitForBudget().then(() => done(null, chunk))
      },
    })

  joinSockets(...sockets, throttle)
  const closed = sockets.map(
    (each) => each.destroyed || new Promise((resolve) => each.once('close', resolve)),
  )
  await Promise.race(closed)
  // Close the second socket after a timeout, because its peer may never read the remaining data.
  using _timeout = setTimeout(() => sockets.map((each) => each.destroy()), HEARTBEAT_TIMEOUT_MS)
  await Promise.all(closed)
}
