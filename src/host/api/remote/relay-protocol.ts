/**
 * Defines the protocol by which a rendezvous server relays the remote API (docs/protocol.md). Messages are lines of
 * JSON over TLS, and the TLS client certificate identifies the caller. The rendezvous server's certificate is not
 * verified, because the relayed API traffic has its own end-to-end TLS session.
 */
import { isIP, type Socket } from 'node:net'
import { connect, type TLSSocket } from 'node:tls'
import * as z from 'zod'
import { nodeIdSchema } from '../../../core/base/record.ts'
import type { HostPort } from '../../base/host-port.ts'
import { ProxyError } from '../../base/outbound/proxies.ts'
import { connectWithProxyFallback } from '../../base/outbound/proxy-connection.ts'
import type { Variables } from '../../base/outbound/settings.ts'
import type { KeyCredentials } from './certificate.ts'
import {
  DNS_LOOKUP_OPTIONS,
  describeSocketError,
  getCachedSecureContext,
  TCP_KEEP_ALIVE_DELAY_MS,
} from './sockets.ts'

export const RELAY_ALPN = 'muster-remote/1'
export const RELAY_HEARTBEAT_INTERVAL_MS = 10_000
export const HEARTBEAT_TIMEOUT_MS = 25_000
/** The maximum number of a cluster's servers that a client tries to reach through a rendezvous server. */
export const RELAYED_SERVERS_MAX = 8
/** Timeouts for the rendezvous. They expire before the API request does, so that the error names the rendezvous. */
const CONNECT_TIMEOUT_MS = 4_000
export const RELAY_ANSWER_TIMEOUT_MS = 8_000
/** How long a direct connection is tried before the proxy. It is short, because each API request waits for it. */
const DIRECT_HEAD_START_MS = 400
const LINE_BYTES_MAX = 8 * 1024

/**
 * A rendezvous sends this TLS alert instead of a handshake if a client exceeds the connection rate limit. The alert
 * (export_restriction) is obsolete, so clients cannot confuse it with a firewall's alert. Node ignores unknown alerts.
 */
const RATE_ALERT = 60
/** The alert as a TLS record: type 21 (alert), version 3.3 (TLS 1.2), length 2, level 2 (fatal), and the code. */
export const RATE_ALERT_RECORD = Uint8Array.of(21, 3, 3, 0, 2, 2, RATE_ALERT)

export class RelayLimitError extends Error {
  override readonly name = 'RelayLimitError'
  readonly limit: string

  constructor(limit: string) {
    super(`has reached its limit (${limit})`)
    this.limit = limit
  }
}

/** A server's signature that proves that it has the network token (site-key.ts). */
const proofSchema = z.base64().length(88)
const ticketSchema = z.uuid()

/** What a cluster server tells the rendezvous about itself, when it registers and in later heartbeats. */
export const announcementSchema = z.object({
  /** The cluster's operator keys and read-only keys. Null if the machine is not in a cluster yet. */
  keys: z.array(nodeIdSchema).max(32).nullable(),
  sites: z.array(z.object({ site: nodeIdSchema, proof: proofSchema })).max(10),
})
export type Announcement = z.infer<typeof announcementSchema>

/** The request that a client or a cluster server sends first on each connection to a rendezvous server. */
export const requestSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('register'), announcement: announcementSchema }),
  z.object({ kind: z.literal('lookup'), site: nodeIdSchema }),
  z.object({ kind: z.literal('connect'), server: nodeIdSchema }),
  z.object({ kind: z.literal('accept'), ticket: ticketSchema }),
])
export type RelayRequest = z.infer<typeof requestSchema>

export const heartbeatSchema = z.object({ announcement: announcementSchema.optional() })

export const answerSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal(['ok', 'unknown-key', 'no-cluster', 'no-answer']) }),
  z.object({ kind: z.literal('offline'), forMs: z.int().min(0).max(1e12).nullable() }),
  z.object({ kind: z.literal('limit'), limit: z.string().regex(/^[\w -]{1,80}$/) }),
  z.object({
    kind: z.literal('servers'),
    servers: z.array(z.object({ id: nodeIdSchema, proof: proofSchema })).max(RELAYED_SERVERS_MAX),
  }),
  z.object({ kind: z.literal('incoming'), ticket: ticketSchema, key: nodeIdSchema }),
])
export type RelayAnswer = z.infer<typeof answerSchema>

export function sendMessage(
  socket: Socket,
  message: RelayRequest | RelayAnswer | z.infer<typeof heartbeatSchema>,
): void {
  // Close the connection if the peer has stopped reading. Otherwise the send buffer would grow without limit.
  if (socket.writableNeedDrain) socket.destroy(new Error('does not read its messages'))
  else if (socket.writable) socket.write(`${JSON.stringify(message)}\n`)
}

/** Reads one line of JSON from the socket, and leaves any further bytes unread. A failure destroys the socket. */
export function readMessage<T>(socket: Socket, schema: z.ZodType<T>, timeoutMs: number): Promise<T> {
  return new Promise((resolve, reject) => {
    let bytes = Buffer.alloc(0)
    const timer = destroyAfter(socket, timeoutMs)

    const onClose = (): void => {
      clearTimeout(timer)
      reject(socketCloseError(socket))
    }

    const onReadable = (): void => {
      for (let chunk = socket.read(); chunk !== null; chunk = socket.read()) {
        bytes = Buffer.concat([bytes, chunk])
      }
      const lineEnd = bytes.subarray(0, LINE_BYTES_MAX).indexOf('\n')
      if (lineEnd < 0 && bytes.length < LINE_BYTES_MAX) return

      try {
        resolve(schema.parse(JSON.parse(bytes.toString('utf8', 0, lineEnd))))
        clearTimeout(timer)
        socket.off('readable', onReadable).off('close', onClose)
        if (lineEnd + 1 < bytes.length) socket.unshift(bytes.subarray(lineEnd + 1))
      } catch {
        socket.destroy(new Error('sent an invalid message'))
      }
    }

    if (socket.destroyed) return onClose()
    socket.on('readable', onReadable).once('close', onClose)
    onReadable()
  })
}

export interface RendezvousAddress extends HostPort {
  /** The proxy settings to use if a direct connection fails. */
  readonly outbound?: Variables
}

/** Connects to a rendezvous and sends the first message. After that, `signal` no longer closes the socket. */
export async function dialRendezvous(
  address: RendezvousAddress,
  credentials: KeyCredentials,
  request: RelayRequest,
  signal: AbortSignal,
): Promise<TLSSocket> {
  const socket = await connectWithProxyFallback<TLSSocket | RelayLimitError>({
    target: address,
    env: address.outbound ?? {},
    signal,
    headStartMs: DIRECT_HEAD_START_MS,
    // A rendezvous that reports its rate limit has been reached, so no other route is tried.
    connect: (tunnel, cancel) =>
      handshake(address, tunnel, credentials, cancel).catch((error: unknown) =>
        error instanceof RelayLimitError ? error : Promise.reject(error),
      ),
    discard: (slowerResult) => slowerResult instanceof RelayLimitError || slowerResult.destroy(),
  }).catch((cause: unknown) => {
    throw cause instanceof ProxyError
      ? new Error(`is not reachable directly; ${cause.message}`, { cause })
      : cause
  })
  if (socket instanceof RelayLimitError) throw socket

  await new Promise((written) => socket.write(`${JSON.stringify(request)}\n`, written))
  if (socket.destroyed) throw socketCloseError(socket)
  return socket
}

function handshake(
  { host, port }: HostPort,
  tunnel: Socket | null,
  credentials: KeyCredentials,
  signal: AbortSignal,
): Promise<TLSSocket> {
  return new Promise((resolve, reject) => {
    if (signal.aborted) tunnel?.destroy()
    signal.throwIfAborted()

    const tlsOptions = {
      secureContext: getCachedSecureContext(credentials),
      rejectUnauthorized: false,
      ALPNProtocols: [RELAY_ALPN],
    }
    const socket = connect({
      ...tlsOptions,
      ...(tunnel === null ? { host, port, ...DNS_LOOKUP_OPTIONS } : { socket: tunnel }),
    })
    const cancel = (): void => void socket.destroy()
    let timer: NodeJS.Timeout | undefined

    const restartTimeout = (timeoutMs: number): void => {
      clearTimeout(timer)
      timer = destroyAfter(socket, timeoutMs)
    }

    const finishHandshake = (): void => {
      clearTimeout(timer)
      signal.removeEventListener('abort', cancel)
      if (socket.destroyed) reject(socketCloseError(socket))
      else resolve(socket)
    }

    signal.addEventListener('abort', cancel)
    if (tunnel !== null) restartTimeout(RELAY_ANSWER_TIMEOUT_MS)
    else if (isIP(host) === 0) socket.once('lookup', () => restartTimeout(CONNECT_TIMEOUT_MS))
    else restartTimeout(CONNECT_TIMEOUT_MS)

    socket.on('error', () => undefined).once('close', finishHandshake)
    socket.once('connect', () => restartTimeout(RELAY_ANSWER_TIMEOUT_MS))
    socket.once('secureConnect', () => {
      socket.setNoDelay().setKeepAlive(true, TCP_KEEP_ALIVE_DELAY_MS)
      finishHandshake()
    })
  })
}

const destroyAfter = (socket: Socket, timeoutMs: number): NodeJS.Timeout =>
  setTimeout(() => socket.destroy(new Error(`does not answer within ${timeoutMs / 1_000} s`)), timeoutMs)

/**
 * Returns why a socket closed. The message has no subject ("ended the connection"), because callers put the rendezvous
 * server's address in front of it.
 */
function socketCloseError({ errored }: Socket): Error {
  if (errored === null) return new Error('ended the connection')
  if (errored.message.includes(`alert number ${RATE_ALERT}`)) {
    return new RelayLimitError('--max-connection-rate')
  }
  return 'code' in errored ? new Error(describeSocketError(errored as NodeJS.ErrnoException)) : errored
}
