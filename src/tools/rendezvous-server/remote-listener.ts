/** Accepts the TLS connections of the remote API relay, and limits the callers that have not sent a request yet. */
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { createServer as createTlsServer, type TLSSocket } from 'node:tls'
import { errorCode } from '../../core/base/error-text.ts'
import { createTlsCredentials } from '../../host/api/remote/certificate.ts'
import { PendingHandshakes } from '../../host/api/remote/handshakes.ts'
import {
  RATE_ALERT_RECORD,
  RELAY_ALPN,
  RELAY_ANSWER_TIMEOUT_MS,
  readMessage,
  requestSchema,
} from '../../host/api/remote/relay-protocol.ts'
import { TCP_KEEP_ALIVE_DELAY_MS } from '../../host/api/remote/sockets.ts'
import { rateLimitKey, widenRateLimitKey } from '../../host/base/rate-limit.ts'
import { peerIdFromKey } from '../../host/state/identity/peer-id.ts'
import { createConnectionLimiter } from './limits.ts'
import type { RelayPolicy } from './quotas.ts'
import { RemoteRelay } from './remote-relay.ts'

const PENDING_HANDSHAKES_MAX = 1_024

/** Starts the relay, and returns a function that stops it. */
export async function serveRemoteRelay(
  hosts: readonly string[],
  port: number,
  policy: RelayPolicy,
): Promise<() => void> {
  const relay = new RemoteRelay(policy)
  const mayConnect = createConnectionLimiter(policy.limits)
  const sockets = new Set<Socket>()
  const handshakes = new PendingHandshakes(PENDING_HANDSHAKES_MAX)

  const serveCaller = async (socket: TLSSocket): Promise<void> => {
    socket.on('error', () => undefined)
    const key = socket.getPeerX509Certificate()?.publicKey
    const id = key === undefined ? null : peerIdFromKey(key)
    if (id === null) throw new Error('the caller has no Ed25519 key')

    const address = rateLimitKey(socket.remoteAddress ?? '')
    const request = await readMessage(socket, requestSchema, RELAY_ANSWER_TIMEOUT_MS)
    handshakes.finish(socket)
    await relay.serve({ socket, id, address }, request)
  }

  const tlsServer = createTlsServer(
    {
      ...(await createTlsCredentials(generateKeyPairSync('ed25519').privateKey)),
      minVersion: 'TLSv1.3',
      ALPNProtocols: [RELAY_ALPN],
      handshakeTimeout: RELAY_ANSWER_TIMEOUT_MS,
      requestCert: true,
      rejectUnauthorized: false,
    },
    (socket) => void serveCaller(socket).catch(() => socket.destroy()),
  )
  tlsServer.on('tlsClientError', (_, socket) => socket.destroy())

  const acceptConnection = (socket: Socket): void => {
    socket.on('error', () => undefined)
    const address = rateLimitKey(socket.remoteAddress ?? '')
    if (!mayConnect(address)) {
      policy.reportLimit('maxConnectionRate')
      socket.end(RATE_ALERT_RECORD).destroySoon()
      return
    }

    sockets.add(socket.once('close', () => sockets.delete(socket)))
    handshakes.add(socket, widenRateLimitKey(address))
    tlsServer.emit('connection', socket)
  }

  const stopping = new AbortController()

  const stop = (): void => {
    stopping.abort()
    for (const socket of sockets) socket.destroy()
  }

  for (const host of new Set(hosts)) {
    const server = createServer(
      { noDelay: true, keepAlive: true, keepAliveInitialDelay: TCP_KEEP_ALIVE_DELAY_MS },
      acceptConnection,
    )
    server
      .on('error', () => undefined)
      .listen({ host, port, ipv6Only: host.includes(':'), signal: stopping.signal })
    await once(server, 'listening').catch((error: unknown) => {
      // Ignore a failure to listen on `::` if this host has no IPv6.
      if (host === '::' && ['EAFNOSUPPORT', 'EADDRNOTAVAIL'].includes(errorCode(error) ?? '')) return
      stop()
      throw error
    })
  }

  return stop
}
