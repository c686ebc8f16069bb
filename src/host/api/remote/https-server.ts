/**
 * Serves the HTTPS API for remote clients (`muster --cluster NAME`), using mutual TLS. A client whose key is not one of
 * the cluster's operator keys or read-only keys is rejected before any request is read.
 */

import type { Server as HttpServer, IncomingMessage } from 'node:http'
import { createServer, isIPv6, type Server, type Socket } from 'node:net'
import { networkInterfaces } from 'node:os'
import { createServer as createTlsServer, type TLSSocket, type Server as TlsServer } from 'node:tls'
import type { NodeId } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { Listener } from '../../base/host-port.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { KeyedRateLimits, rateLimitKey, widenRateLimitKey } from '../../base/rate-limit.ts'
import { peerIdFromKey } from '../../state/identity/peer-id.ts'
import { allRoutes, type RouteOptions } from '../handlers.ts'
import { createHttpServer } from '../http.ts'
import type { AccessDenied, RemoteCaller } from '../remote-access.ts'
import type { ErrorDocument } from '../route.ts'
import type { KeyCredentials } from './certificate.ts'
import { PendingHandshakes } from './handshakes.ts'
import { TCP_KEEP_ALIVE_DELAY_MS } from './sockets.ts'

/** The API also listens on the cluster's virtual IP, if that shares a network interface with an IP in `listen`. */
export interface RemoteOptions extends RouteOptions, Listener {
  readonly credentials: KeyCredentials
  /** Optional overrides for the TLS handshake timeout and for the idle timeout before the first complete request. */
  readonly handshakeMs?: number
  readonly firstRequestMs?: number
  readonly log: WriteLog
}

export interface RemoteApi {
  /** Serves a connection that a rendezvous relays. Connections with the same `from` share rate limits. */
  accept(socket: Socket, from: string): void
  problems(): readonly HostProblem[]
  close(): Promise<void>
}

const LISTEN_RETRY_DELAY_MS = 2_000
/** The connection rate limit per client IP. It is generous, because many users may share a NAT or proxy. */
const CONNECTIONS_PER_SECOND = 32
const CONNECTIONS_BURST = 256
/** The maximum number of unauthenticated connections, per client IP and in total. */
const HANDSHAKES_PER_IP = 64
const HANDSHAKES_MAX = 256
/** The connection limit per client key. It is high because `muster events --all --follow` connects once per machine. */
const CONNECTIONS_PER_KEY = 256
/** The TLS handshake timeout, which matches the client's timeout in https-client.ts. */
const HANDSHAKE_TIMEOUT_MS = 15_000
const FIRST_REQUEST_TIMEOUT_MS = 10_000
/** How long a rejected connection stays open, so that the client can receive the error response. */
const REJECTION_GRACE_MS = 1_000
/** How often to check whether a connected client's key was removed, or the cluster's virtual IP has moved. */
const RECHECK_INTERVAL_MS = 500

export function startRemoteApi(options: RemoteOptions): RemoteApi {
  const connections = new ClientConnections(options)
  const listeners = new TcpListeners(options, (socket) => connections.accept(socket))
  const recheckTimer = setInterval(() => {
    connections.closeUnauthorized()
    listeners.followSharedAddress()
  }, RECHECK_INTERVAL_MS).unref()

  return {
    accept: (socket, from) => connections.accept(socket, from),
    problems: () => listeners.problems(),
    async close() {
      clearInterval(recheckTimer)
      const listenersClosed = listeners.close()
      connections.destroyAll()
      await listenersClosed
    },
  }
}

/** Authenticates incoming connections, and passes each to the HTTP server for its client's role. */
class ClientConnections {
  readonly #options: RemoteOptions
  readonly #httpServers: Readonly<Record<RemoteCaller, HttpServer>>
  readonly #tlsServer: TlsServer
  /** Limits the rate of new connections from each source. */
  readonly #rateLimits = new KeyedRateLimits(CONNECTIONS_PER_SECOND, CONNECTIONS_BURST)
  readonly #handshakes = new PendingHandshakes(HANDSHAKES_MAX)
  readonly #clients = new Map<TLSSocket, { readonly id: NodeId; readonly role: RemoteCaller }>()
  /** The connections whose request may remove their own key. They stay open long enough to deliver the answer. */
  readonly #configuringSockets = new WeakSet<Socket>()

  constructor(options: RemoteOptions) {
    const { credentials, handshakeMs = HANDSHAKE_TIMEOUT_MS } = options
    this.#options = options

    this.#httpServers = {
      operator: createHttpServer(allRoutes(options, 'operator')),
      reader: createHttpServer(allRoutes(options, 'reader')),
    }
    for (const server of Object.values(this.#httpServers)) {
      server.on('request', (request) => this.#onRequest(request))
    }

    this.#tlsServer = createTlsServer(
      {
        ...credentials,
        minVersion: 'TLSv1.3',
        handshakeTimeout: handshakeMs,
        requestCert: true,
        // Client certificates are self-signed, so `#authenticate` checks the public key instead.
        rejectUnauthorized: false,
      },
      (socket) => this.#authenticate(socket),
    )
    // Node does not close the connection after a failed handshake.
    this.#tlsServer.on('tlsClientError', (_, socket) => socket.destroy())
  }

  /** Starts the TLS handshake on a new connection, unless its source has exceeded a limit. */
  accept(socket: Socket, source = widenRateLimitKey(rateLimitKey(socket.remoteAddress ?? ''))): void {
    socket.on('error', () => undefined)
    if (
      this.#handshakes.countOf(source) >= HANDSHAKES_PER_IP ||
      !this.#rateLimits.take(source, performance.now())
    ) {
      socket.destroy()
      return
    }

    this.#handshakes.add(socket, source)
    this.#tlsServer.emit('connection', socket)
  }

  /** Closes the connections of clients whose key was removed or has changed its role. */
  closeUnauthorized(): void {
    for (const [socket, { id, role }] of this.#clients) {
      if (this.#roleOf(id) === role) continue
      if (this.#configuringSockets.has(socket)) setTimeout(() => socket.destroy(), REJECTION_GRACE_MS).unref()
      else socket.destroy()
    }
  }

  destroyAll(): void {
    this.#handshakes.destroyAll()
    for (const socket of this.#clients.keys()) socket.destroy()
  }

  #roleOf(id: NodeId): RemoteCaller | null {
    const planSettings = this.#options.view.settings()
    if (planSettings === null) return null

    const { operators, readers = [] } = planSettings.settings
    if (operators.includes(id)) return 'operator'
    return readers.includes(id) ? 'reader' : null
  }

  #authenticate(socket: TLSSocket): void {
    const { view, firstRequestMs = FIRST_REQUEST_TIMEOUT_MS } = this.#options
    socket.on('error', () => undefined)

    const key = socket.getPeerX509Certificate()?.publicKey
    const id = key === undefined ? null : peerIdFromKey(key)
    const role = id === null ? null : this.#roleOf(id)
    if (id === null || role === null) {
      rejectClient(socket, view.settings() === null ? NO_PLAN_ERROR : UNKNOWN_KEY_ERROR)
      return
    }

    const connectionCount = [...this.#clients.values()].filter((client) => client.id === id).length
    if (connectionCount >= CONNECTIONS_PER_KEY) {
      rejectClient(socket, TOO_MANY_CONNECTIONS_ERROR)
      return
    }

    this.#handshakes.finish(socket)
    this.#clients.set(socket, { id, role })
    socket.once('close', () => this.#clients.delete(socket))
    socket.setTimeout(firstRequestMs, () => socket.destroy())
    this.#httpServers[role].emit('connection', socket)
  }

  #onRequest(request: IncomingMessage): void {
    const { socket, headers } = request
    if (request.url === '/v1/commands/config') this.#configuringSockets.add(socket)
    else this.#configuringSockets.delete(socket)

    // Disable the idle timeout once the request is complete, because the response may take hours.
    const hasBody = headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) > 0
    if (hasBody) request.once('end', () => socket.setTimeout(0))
    else socket.setTimeout(0)
  }
}

/** Listens on the configured addresses and on the cluster's virtual IP, and retries addresses that cannot be bound. */
class TcpListeners {
  readonly #options: RemoteOptions
  readonly #onConnection: (socket: Socket) => void
  readonly #servers = new Map<string, Server>()
  /** The error code for each address that could not be bound. */
  readonly #listenErrors = new Map<string, string>()
  readonly #retryTimers = new Set<NodeJS.Timeout>()
  /** The virtual IP that has its own listener, if any. */
  #servedSharedAddress: string | null = null

  constructor(options: RemoteOptions, onConnection: (socket: Socket) => void) {
    this.#options = options
    this.#onConnection = onConnection
    for (const address of new Set(options.listen)) this.#listen(address)
  }

  /** Adds or removes the listener for the cluster's virtual IP, after that address has changed or moved. */
  followSharedAddress(): void {
    const address = this.#sharedAddress()
    const needsListener = address !== null && sharesInterfaceWith(this.#options.listen, address)
    const desiredAddress = needsListener ? address : null
    const previousAddress = this.#servedSharedAddress
    if (desiredAddress === previousAddress) return

    if (previousAddress !== null) {
      this.#servers.get(previousAddress)?.close()
      this.#servers.delete(previousAddress)
      this.#listenErrors.delete(previousAddress)
    }

    this.#servedSharedAddress = desiredAddress
    if (desiredAddress !== null) this.#listen(desiredAddress)
  }

  problems(): HostProblem[] {
    return [...this.#listenErrors].map(([address, code]) => listenProblem(address, this.#options.port, code))
  }

  /** Stops accepting connections at once. Resolves when all open connections have ended. */
  async close(): Promise<void> {
    for (const timer of this.#retryTimers) clearTimeout(timer)
    const closings = [...this.#servers.values()].map(
      (server) => new Promise<void>((resolve) => server.close(() => resolve())),
    )
    await Promise.all(closings)
  }

  #sharedAddress(): string | null {
    return this.#options.view.settings()?.settings.address ?? null
  }

  #listen(address: string): void {
    const { port, log } = this.#options
    const server = createServer(
      { keepAlive: true, keepAliveInitialDelay: TCP_KEEP_ALIVE_DELAY_MS },
      this.#onConnection,
    )
    this.#servers.set(address, server)

    server.once('listening', () => {
      this.#listenErrors.delete(address)
      log('info', 'remote.opened', { address, port })
    })
    server.once('error', (error: NodeJS.ErrnoException) => this.#onListenError(address, server, error))
    server.listen({ host: address, port, ipv6Only: address.includes(':') })
  }

  #onListenError(address: string, server: Server, { code, message }: NodeJS.ErrnoException): void {
    // Ignore a failure to listen on `::` if the machine has no IPv6.
    if (address === '::' && (code === 'EAFNOSUPPORT' || code === 'EADDRNOTAVAIL')) return

    // Failing to bind the cluster's virtual IP is expected while another server holds that address.
    const isHeldElsewhere = address === this.#sharedAddress() && code === 'EADDRNOTAVAIL'
    if (isHeldElsewhere) this.#listenErrors.delete(address)
    else this.#listenErrors.set(address, code ?? message)

    const timer = setTimeout(() => {
      this.#retryTimers.delete(timer)
      if (this.#servers.get(address) === server) this.#listen(address)
    }, LISTEN_RETRY_DELAY_MS).unref()
    this.#retryTimers.add(timer)
  }
}

/**
 * Whether `address` shares a network interface with one of `listenAddresses`. Returns false if that list already
 * includes `address` or its wildcard address, because no extra listener is needed then.
 */
function sharesInterfaceWith(listenAddresses: readonly string[], address: string): boolean {
  if (listenAddresses.includes(address) || listenAddresses.includes(isIPv6(address) ? '::' : '0.0.0.0')) {
    return false
  }
  return Object.values(networkInterfaces()).some((addresses = []) => {
    const interfaceAddresses = addresses.map((entry) => entry.address)
    return (
      interfaceAddresses.includes(address) &&
      interfaceAddresses.some((candidate) => listenAddresses.includes(candidate))
    )
  })
}

function rejectClient(socket: TLSSocket, error: AccessDenied): void {
  const body = JSON.stringify({ error } satisfies ErrorDocument)
  // On status 401 the client tries another cluster member. That helps if the client's key was added so recently that
  // this member has not learned of it yet.
  const head = ['HTTP/1.1 401 Unauthorized', 'content-type: application/json', 'connection: close']
  socket.end([...head, `content-length: ${Buffer.byteLength(body)}`, '', body].join('\r\n'))

  // Read and discard the rejected client's request. Closing a socket with unread data sends a TCP reset, and the client
  // could then lose the error response.
  socket.resume()
  const timer = setTimeout(() => socket.destroy(), REJECTION_GRACE_MS)
  socket.once('close', () => clearTimeout(timer))
}

const UNKNOWN_KEY_ERROR: AccessDenied = {
  code: 'MUSTER_E_API_KEY',
  message: 'this key is not authorized for the cluster: it was never added, or was removed',
  hint: '`muster operator list` on a server shows the allowed keys, and `muster operator add` there adds one',
}
const TOO_MANY_CONNECTIONS_ERROR: AccessDenied = {
  code: 'MUSTER_E_API_TOO_OFTEN',
  message: `this key already has the maximum of ${CONNECTIONS_PER_KEY} open connections`,
  hint: 'stop some of the running commands that use this key',
}
const NO_PLAN_ERROR: AccessDenied = {
  code: 'MUSTER_E_API_NO_PLAN',
  message: 'this machine is not in a cluster yet, so it cannot verify operator keys',
  hint: 'try another machine, or wait until this machine has joined; `muster status` there shows the progress',
}

const listenProblem = (address: string, port: number, code: string): HostProblem => ({
  code: 'remote.address',
  message: `cannot listen for remote commands at ${address}, port ${port}: ${code === 'EADDRINUSE' ? 'another program listens there' : code}`,
  hint: 'set remote.listen to an address of this machine, and remote.port to a free port; port 0 disables the listener',
})
