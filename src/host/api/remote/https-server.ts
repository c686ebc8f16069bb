/**
 * The HTTPS API for people outside the cluster (`muster --cluster NAME`). The TLS handshake proves the
 * client's key (certificate.ts), which the plan must name. Others are rejected before any request is read.
 */
import type { Server as HttpServer } from 'node:http'
import { createServer, isIPv6, type Server, type Socket } from 'node:net'
import { networkInterfaces } from 'node:os'
import { createServer as createTlsServer, type TLSSocket } from 'node:tls'
import type { NodeId } from '../../../core/base/ids.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { KeyedRateLimits, rateLimitKey } from '../../base/rate-limit.ts'
import { peerIdOf } from '../../state/identity/peer-id.ts'
import type { ErrorDocument } from '../answer-schemas.ts'
import { allRoutes, type RouteOptions } from '../handlers.ts'
import { httpServer } from '../http.ts'
import type { AccessDenied, RemoteCaller } from '../remote-access.ts'
import type { KeyCredentials } from './certificate.ts'

export interface RemoteSettings {
  /** TCP; 0 disables it. */
  readonly port: number
  /** This machine's IPs. The shared address needs no mention: it is served beside those of its card. */
  readonly listen: readonly string[]
}

export interface RemoteOptions extends RouteOptions, RemoteSettings {
  readonly credentials: KeyCredentials
  /** How long a client may take for its handshake, and may then be silent before its request is whole. */
  readonly handshakeMs?: number
  readonly firstRequestMs?: number
  readonly log: WriteLog
}

export interface RemoteApi {
  problems(): readonly HostProblem[]
  close(): Promise<void>
}

const RETRY_MS = 2_000
/** Per client address, behind which there may be an office, or everybody. */
const CONNECTIONS_PER_SECOND = 32
const CONNECTIONS_BURST = 256
/** Before the handshake is over, per client address and in total. */
const UNPROVEN_OF_ONE = 64
const UNPROVEN_OF_ALL = 256
/** `muster events --all --follow` takes one per machine. */
const OPEN_OF_KEY = 256
/** The client waits as long (https-client.ts). */
const HANDSHAKE_MS = 15_000
/** A computer that was switched off closes no connection. */
const KEEP_ALIVE_MS = 15_000
const FIRST_REQUEST_MS = 10_000
/** For the reason to arrive. */
const REJECTION_MS = 1_000
/** The plan may drop a connected key, and the shared address moves. */
const RECHECK_MS = 500

export function startRemoteApi(options: RemoteOptions): RemoteApi {
  const { port, listen, view, credentials, log } = options
  const { handshakeMs = HANDSHAKE_MS, firstRequestMs = FIRST_REQUEST_MS } = options
  const roleOf = (id: NodeId): RemoteCaller | null => {
    const planned = view.settings()
    if (planned === null) return null
    const { operators, readers = [] } = planned.settings
    if (operators.includes(id)) return 'operator'
    return readers.includes(id) ? 'reader' : null
  }
  const httpServers: Readonly<Record<RemoteCaller, HttpServer>> = {
    operator: httpServer(allRoutes(options, 'operator')),
    reader: httpServer(allRoutes(options, 'reader')),
  }
  const clients = new Map<TLSSocket, { readonly id: NodeId; readonly role: RemoteCaller }>()
  const admit = (socket: TLSSocket): void => {
    socket.on('error', () => undefined)
    const key = socket.getPeerX509Certificate()?.publicKey
    const id = key === undefined ? null : peerIdOf(key)
    const role = id === null ? null : roleOf(id)
    if (id === null || role === null) {
      reject(socket, view.settings() === null ? NO_PLAN : STRANGER)
      return
    }
    if ([...clients.values()].filter((client) => client.id === id).length >= OPEN_OF_KEY) {
      reject(socket, TOO_MANY)
      return
    }
    proven(socket)
    clients.set(socket, { id, role })
    socket.once('close', () => clients.delete(socket))
    socket.setTimeout(firstRequestMs, () => socket.destroy())
    httpServers[role].emit('connection', socket)
  }
  for (const each of Object.values(httpServers)) {
    each.on('request', (request) => {
      const { socket, headers } = request
      const hasBody = headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) > 0
      // Answers may take hours, requests come at once.
      if (hasBody) request.once('end', () => socket.setTimeout(0))
      else socket.setTimeout(0)
    })
  }
  const recheck = setInterval(() => {
    for (const [socket, { id, role }] of clients) if (roleOf(id) !== role) socket.destroy()
    followShared()
  }, RECHECK_MS).unref()

  const secure = createTlsServer(
    {
      ...credentials,
      minVersion: 'TLSv1.3',
      handshakeTimeout: handshakeMs,
      requestCert: true,
      // `admit` decides by the key.
      rejectUnauthorized: false,
    },
    admit,
  )
  // Node leaves the connection open.
  secure.on('tlsClientError', (_, socket) => socket.destroy())
  const connections = new KeyedRateLimits(CONNECTIONS_PER_SECOND, CONNECTIONS_BURST)
  const unproven = new Map<Socket, string>()
  const accept = (socket: Socket): void => {
    const from = rateLimitKey(socket.remoteAddress ?? '')
    const others = [...unproven.values()].filter((key) => key === from).length
    const isTooMany = others >= UNPROVEN_OF_ONE || unproven.size >= UNPROVEN_OF_ALL
    socket.on('error', () => undefined)
    if (isTooMany || !connections.take(from, performance.now())) {
      socket.destroy()
      return
    }
    unproven.set(socket, from)
    socket.once('close', () => unproven.delete(socket))
    secure.emit('connection', socket)
  }
  const proven = ({ remoteAddress, remotePort }: TLSSocket): void => {
    for (const socket of unproven.keys())
      if (socket.remoteAddress === remoteAddress && socket.remotePort === remotePort) unproven.delete(socket)
  }

  const sharedAddress = (): string | null => view.settings()?.settings.address ?? null
  const servers = new Map<string, Server>()
  const faults = new Map<string, string>()
  const timers = new Set<NodeJS.Timeout>()
  const listenAt = (address: string): void => {
    const server = createServer({ keepAlive: true, keepAliveInitialDelay: KEEP_ALIVE_MS }, accept)
    servers.set(address, server)
    server.once('listening', () => {
      faults.delete(address)
      log('info', 'remote.opened', { address, port })
    })
    server.once('error', ({ code, message }: NodeJS.ErrnoException) => {
      // The machine has no IPv6.
      if (address === '::' && (code === 'EAFNOSUPPORT' || code === 'EADDRNOTAVAIL')) return
      // `listen` names the shared address, and another server holds it.
      const isAway = address === sharedAddress() && code === 'EADDRNOTAVAIL'
      if (isAway) faults.delete(address)
      else faults.set(address, code ?? message)
      const timer = setTimeout(() => {
        timers.delete(timer)
        if (servers.get(address) === server) listenAt(address)
      }, RETRY_MS).unref()
      timers.add(timer)
    })
    server.listen({ host: address, port, ipv6Only: address.includes(':') })
  }
  for (const address of new Set(listen)) listenAt(address)

  let followed: string | null = null
  const followShared = (): void => {
    const address = sharedAddress()
    const isServed = address !== null && isBesideOneOf(listen, address)
    const next = isServed ? address : null
    if (next === followed) return
    if (followed !== null) {
      servers.get(followed)?.close()
      servers.delete(followed)
      faults.delete(followed)
    }
    followed = next
    if (next !== null) listenAt(next)
  }

  return {
    problems: () => [...faults].map(([address, code]) => unheard(address, port, code)),
    async close() {
      clearInterval(recheck)
      for (const timer of timers) clearTimeout(timer)
      const closing = [...servers.values()].map(
        (server) => new Promise<void>((resolve) => server.close(() => resolve())),
      )
      for (const socket of [...unproven.keys(), ...clients.keys()]) socket.destroy()
      await Promise.all(closing)
    },
  }
}

/** Whether a network card has the address beside one of the others, none of which covers it. */
function isBesideOneOf(others: readonly string[], address: string): boolean {
  if (others.includes(address) || others.includes(isIPv6(address) ? '::' : '0.0.0.0')) return false
  return Object.values(networkInterfaces()).some((card = []) => {
    const own = card.map((each) => each.address)
    return own.includes(address) && own.some((each) => others.includes(each))
  })
}

function reject(socket: TLSSocket, error: AccessDenied): void {
  const body = JSON.stringify({ error } satisfies ErrorDocument)
  // 401 is for the key, not the request: the next member may know it.
  const head = ['HTTP/1.1 401 Unauthorized', 'content-type: application/json', 'connection: close']
  socket.end([...head, `content-length: ${Buffer.byteLength(body)}`, '', body].join('\r\n'))
  // A connection closed with unread data loses what it sent last.
  socket.resume()
  const timer = setTimeout(() => socket.destroy(), REJECTION_MS)
  socket.once('close', () => clearTimeout(timer))
}

const STRANGER: AccessDenied = {
  code: 'MUSTER_E_API_KEY',
  message: 'this key belongs to no operator or reader of the cluster, or was removed',
  hint: '`muster operator list` on a server shows the allowed keys, and `muster operator add` adds one',
}
const TOO_MANY: AccessDenied = {
  code: 'MUSTER_E_API_TOO_OFTEN',
  message: `this key already has ${OPEN_OF_KEY} open connections`,
  hint: 'end some of the commands that use it',
}
const NO_PLAN: AccessDenied = {
  code: 'MUSTER_E_API_NO_PLAN',
  message: 'this machine is not in a cluster yet, and knows no keys',
  hint: 'try another machine, or wait; `muster status` there says what it is waiting for',
}

const unheard = (address: string, port: number, code: string): HostProblem => ({
  code: 'remote.address',
  severity: 'warning',
  message: `cannot listen for remote commands at ${address}, port ${port}: ${code === 'EADDRINUSE' ? 'another program listens there' : code}`,
  hint: 'set remote.listen to an address of this machine, and remote.port to a free port; port 0 switches this off',
})
