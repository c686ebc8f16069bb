/**
 * Relays operators' connections to servers behind NAT. A server is registered under the key of its TLS certificate, so
 * nobody else can take its place. Only the keys that a server announces can use its share of the limits.
 */
import { randomUUID } from 'node:crypto'
import type { Socket } from 'node:net'
import { Transform } from 'node:stream'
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
import { type KeyedRateLimits, RateLimit } from '../../host/base/rate-limit.ts'
import { connectionRates, type LimitName } from './limits.ts'
import type { RelayPolicy, RelayQuota } from './quotas.ts'

/** Each server can have this many connections even if other sites have used up the shared limits. */
const GUARANTEED_CONNECTIONS = 4
/** How long a server may take to accept a connection. The client waits slightly longer for the answer. */
const ACCEPT_MS = ANSWER_MS - 1_000
/** The limit on registrations per server. A server registers once for each configured address of this rendezvous. */
const REGISTRATIONS_PER_SERVER = 3
/** A network with at most this many registrations, as one cluster needs, never loses one to another network. */
const FAIR_REGISTRATIONS = 7
const HEARTBEATS_PER_SECOND = 1
const HEARTBEATS_BURST = 64

interface Caller {
  readonly socket: Socket
  readonly id: NodeId
  /** The caller's IPv4 address or IPv6 /64 prefix. */
  readonly address: string
}

interface LastSeen {
  announcement: Announcement
  seenAt: number
  /** The limit that the server's last registration attempt exceeded, if the attempt was refused. */
  readonly limit?: string
}

interface Registration extends Caller, LastSeen {
  readonly clients: Set<Caller>
}

export class RemoteRelay {
  readonly #policy: RelayPolicy
  readonly #online = new Set<Registration>()
  readonly #offline = new Map<NodeId, LastSeen>()
  /** The connections that wait for their server, keyed by server ID and ticket. */
  readonly #waiting = new Map<string, (socket: Socket) => void>()
  /** Limits signature checks per address, because they block the event loop. */
  readonly #checks: KeyedRateLimits

  constructor(policy: RelayPolicy) {
    this.#policy = policy
    this.#checks = connectionRates(policy.limits)
  }

  async serve(caller: Caller, request: RelayRequest): Promise<void> {
    switch (request.kind) {
      case 'register':
        return await this.#register(caller, this.#verified(caller, request.announcement))
      case 'lookup':
        return finish(caller, this.#lookUp(request.site))
      case 'connect':
        return await this.#connect(caller, request.server)
      case 'accept': {
        const accept = this.#waiting.get(`${caller.id} ${request.ticket}`)
        if (accept === undefined) throw new Error('no client waits for this ticket')
        return accept(caller.socket)
      }
    }
  }

  async #register(caller: Caller, announcement: Announcement): Promise<void> {
    const { id, socket } = caller
    const { own = [], others = [] } = Object.groupBy(
      this.#online.values().filter((each) => !each.socket.destroyed),
      (each) => (each.id === id ? 'own' : 'others'),
    )
    const exceeded = this.#admit(caller, others)
    if (exceeded !== null) {
      const limit = this.#policy.refuse(exceeded)
      this.#remember(id, { announcement, seenAt: performance.now(), limit })
      return finish(caller, { kind: 'limit', limit })
    }
    own.at(-REGISTRATIONS_PER_SERVER)?.socket.destroy(new Error('has registered again'))
    const server: Registration = { ...caller, announcement, seenAt: performance.now(), clients: new Set() }
    this.#online.add(server)
    this.#offline.delete(id)
    const heartbeats = new RateLimit(HEARTBEATS_PER_SECOND, HEARTBEATS_BURST, server.seenAt)
    try {
      while (heartbeats.take(1, server.seenAt)) {
        sendMessage(socket, { kind: 'ok' })
        const heartbeat = await readMessage(socket, heartbeatSchema, HEARTBEAT_TIMEOUT_MS)
        if (heartbeat.announcement) server.announcement = this.#verified(caller, heartbeat.announcement)
        server.seenAt = performance.now()
      }
    } finally {
      socket.destroy()
      this.#unregister(server)
    }
  }

  /** Returns the limit that prevents a registration, or null. */
  #admit(caller: Caller, others: readonly Registration[]): LimitName | null {
    const { maxMachines, maxMachinesPerAddress } = this.#policy.limits
    if (others.filter(({ address }) => address === caller.address).length >= maxMachinesPerAddress)
      return 'maxMachinesPerAddress'
    return others.length < maxMachines || makeRoom(others, caller) ? null : 'maxMachines'
  }

  #verified({ id, address }: Caller, announcement: Announcement): Announcement {
    for (const { site, proof } of announcement.sites) {
      if (!this.#checks.take(address, performance.now()))
        throw new Error(this.#policy.refuse('maxConnectionRate'))
      if (!isSiteProof(site, id, proof)) throw new Error('the server does not have the key of this site')
    }
    return announcement
  }

  #unregister(server: Registration): void {
    const { id, socket, clients, announcement, seenAt } = server
    // Close the connections to a server that has left. If it left cleanly, first allow time for its last responses.
    setTimeout(
      () => {
        for (const client of clients) client.socket.destroy()
      },
      socket.errored ? 0 : ANSWER_MS,
    ).unref()
    this.#online.delete(server)
    this.#remember(id, { announcement, seenAt })
  }

  #remember(id: NodeId, last: LastSeen): void {
    if (this.#newest(id) !== undefined) return
    this.#offline.set(id, last)
    const [oldest = id] = this.#offline.keys()
    if (this.#offline.size > this.#policy.limits.maxMachines) this.#offline.delete(oldest)
  }

  #newest(id: NodeId): Registration | undefined {
    return [...this.#online].findLast((each) => each.id === id)
  }

  #lookUp(wanted: NodeId): RelayAnswer {
    const online = new Map([...this.#online].map((server) => [server.id, server]))
    const servers = [...online, ...this.#offline].flatMap(([id, { announcement }]) => {
      const proof = announcement.sites.find(({ site }) => site === wanted)?.proof
      return proof === undefined ? [] : [{ id, proof }]
    })
    return { kind: 'servers', servers: servers.slice(0, SERVERS_MAX) }
  }

  async #connect(client: Caller, id: NodeId): Promise<void> {
    const { limits, quotas } = this.#policy
    const server = this.#newest(id)
    if (server === undefined) {
      const last = this.#offline.get(id)
      const forMs = last?.announcement.keys?.includes(client.id)
        ? Math.round(performance.now() - last.seenAt)
        : null
      if (last?.limit && forMs !== null && forMs < HEARTBEAT_TIMEOUT_MS)
        return finish(client, { kind: 'limit', limit: last.limit })
      return finish(client, { kind: 'offline', forMs })
    }
    const { announcement, clients, address } = server
    if (announcement.keys === null) return finish(client, { kind: 'no-cluster' })
    if (!announcement.keys.includes(client.id)) return finish(client, { kind: 'unknown-key' })
    if ([...clients].filter((other) => other.id === client.id).length >= limits.maxConnectionsPerKey)
      return this.#refuse(client, 'maxConnectionsPerKey')
    // Count the connection against the server's IP only, because one operator may connect to many sites at once.
    const limit = clients.size < GUARANTEED_CONNECTIONS ? null : quotas.exceeded([address])
    if (limit !== null) return this.#refuse(client, limit)
    const quota = quotas.take([address], performance.now())
    clients.add(client)
    try {
      const accepted = await this.#offer(server, client)
      if (accepted === null) return finish(client, { kind: 'no-answer' })
      sendMessage(client.socket, { kind: 'ok' })
      await Promise.all([forward(client.socket, accepted, quota), forward(accepted, client.socket, quota)])
    } finally {
      clients.delete(client)
      quotas.giveBack(quota)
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

/** Frees a registration of the busiest network, so that a few networks cannot fill the rendezvous. */
function makeRoom(registered: readonly Registration[], newcomer: Caller): boolean {
  // One customer often has a whole IPv6 /48, which is the first six bytes of the address.
  const networkOf = ({ address }: Caller): string => address.split(',', 6).join()
  const networks = Map.groupBy(registered, networkOf)
  const [busiest = []] = [...networks.values()].sort((a, b) => b.length - a.length)
  const own = networks.get(networkOf(newcomer)) ?? []
  if (busiest.length <= Math.max(FAIR_REGISTRATIONS, own.length + 1)) return false
  busiest.at(-1)?.socket.destroy(new Error('was displaced'))
  return true
}

function finish({ socket }: Caller, answer: RelayAnswer): void {
  sendMessage(socket, answer)
  socket.destroySoon()
}

/** Copies one direction of a connection within its bandwidth quota. Resolves when `from` has closed. */
async function forward(from: Socket, to: Socket, quota: RelayQuota): Promise<void> {
  const throttle = new Transform({
    transform(chunk: Buffer, _, done) {
      if (quota.passed(chunk.length)) done(null, chunk)
      else void quota.waitForBudget().then(() => done(null, chunk))
    },
  })
  from.allowHalfOpen = true
  from.pipe(throttle).pipe(to)
  if (!from.destroyed) await new Promise((resolve) => from.once('close', resolve))
  // Deliver the remaining bytes only if the sender has finished, and do not wait forever for the receiver.
  if (from.readableEnded) setTimeout(() => to.destroy(), HEARTBEAT_TIMEOUT_MS).unref()
  else to.destroy()
}
