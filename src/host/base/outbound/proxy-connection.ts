/** Connects to an HTTP proxy, and opens tunnels through it with CONNECT. Every error names the proxy. */
import { once } from 'node:events'
import { type IncomingMessage, request } from 'node:http'
import { connect, isIP, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectTls } from 'node:tls'
import { asError } from '../as-error.ts'
import { formatHostPort, type HostPort } from '../host-port.ts'
import { connectionFailureReason } from './failure-reason.ts'
import { configuredProxy, type HttpProxy, ProxyError, toHostPort } from './proxies.ts'
import type { Variables } from './settings.ts'
import { trustedSecureContext } from './trusted-cas.ts'

/** This timeout is shorter than the callers' own, so that a proxy that drops packets is named as the cause. */
const CONNECT_TIMEOUT_MS = 8_000
const TUNNEL_TIMEOUT_MS = 30_000
/** The timeout for a tunnel that replaces a direct connection. It expires before a request to the remote API does. */
const FALLBACK_TUNNEL_TIMEOUT_MS = 5_000

const withTimeout = (ms: number, signal: AbortSignal): AbortSignal =>
  AbortSignal.any([signal, AbortSignal.timeout(ms)])

export async function connectToProxy(
  { url, name }: HttpProxy,
  env: Variables,
  signal: AbortSignal,
): Promise<Socket> {
  const endpoint = { ...toHostPort(url), noDelay: true }
  const isSecure = url.protocol === 'https:'
  const socket = isSecure
    ? connectTls({
        ...endpoint,
        servername: isIP(endpoint.host) === 0 ? endpoint.host : '',
        secureContext: trustedSecureContext(env),
      })
    : connect(endpoint)
  // The socket's next user sees a later error as a closed socket.
  socket.on('error', () => undefined)

  try {
    await once(socket, isSecure ? 'secureConnect' : 'connect', {
      signal: withTimeout(CONNECT_TIMEOUT_MS, signal),
    })
    return socket
  } catch (error) {
    socket.destroy()
    throw new ProxyError(`cannot connect to ${name}: ${connectionFailureReason(asError(error))}`)
  }
}

/** Opens a TCP tunnel to `target`. The proxy resolves the target's name. `signal` cancels only the opening. */
export async function openTunnel(
  proxy: HttpProxy,
  target: HostPort,
  env: Variables,
  signal: AbortSignal,
): Promise<Socket> {
  const socket = await connectToProxy(proxy, env, signal)

  const host = formatHostPort(target)
  const { username, password } = proxy.url
  const credentials = Buffer.from(decodeURIComponent(`${username}:${password}`)).toString('base64')
  const headers = {
    host,
    connection: 'keep-alive',
    'user-agent': 'muster',
    ...((username || password) && { 'proxy-authorization': `Basic ${credentials}` }),
  }

  try {
    const connectRequest = request({ createConnection: () => socket, method: 'CONNECT', path: host, headers })
    connectRequest.on('error', () => undefined).end()

    const response = await once(connectRequest, 'connect', { signal: withTimeout(TUNNEL_TIMEOUT_MS, signal) })
    const [{ statusCode = 0 }, , head] = response as [IncomingMessage, Socket, Buffer]
    if (statusCode >= 300) throw new Error(`${describeRefusal(statusCode)} (HTTP status ${statusCode})`)
    if (head.length > 0) socket.unshift(head)
    return socket
  } catch (error) {
    socket.destroy()
    throw new ProxyError(
      `${proxy.name} did not connect to ${host}: ${connectionFailureReason(asError(error))}`,
    )
  }
}

function describeRefusal(status: number): string {
  // tinyproxy responds to a wrong password with 401.
  if (status === 407 || status === 401) {
    return 'it requires a valid user name and password for Basic authentication'
  }
  return status >= 500 ? 'it cannot reach that host' : 'it does not allow this client, host or port'
}

interface ProxyFallbackOptions<T> {
  readonly target: HostPort
  readonly env: Variables
  readonly signal: AbortSignal
  /** How long the direct attempt runs alone. A firewall often drops packets, so that this attempt never fails. */
  readonly headStartMs: number
  /** Connects directly, or over the tunnel if there is one. It must close the tunnel when it fails. */
  connect(tunnel: Socket | null, signal: AbortSignal): Promise<T>
  /** Closes the slower connection if both attempts succeed. */
  discard(connection: T): void
}

/**
 * Connects directly, and falls back to the proxy for HTTPS. If both attempts fail, throws the error of the attempt
 * through the proxy. That error is a ProxyError unless the tunnel was opened.
 */
export async function connectWithProxyFallback<T>(options: ProxyFallbackOptions<T>): Promise<T> {
  const { target, env } = options
  const url = URL.parse(`https://${formatHostPort(target)}`)
  const proxy = url && configuredProxy(url, env)
  if (proxy === null) return await options.connect(null, options.signal)

  const pendingAttempts = new Set<AbortController>()

  const runAttempt = async (start: (signal: AbortSignal) => Promise<T>): Promise<T> => {
    const controller = new AbortController()
    pendingAttempts.add(controller)
    const connection = await start(AbortSignal.any([options.signal, controller.signal]))

    if (controller.signal.aborted) options.discard(connection)
    controller.signal.throwIfAborted()
    for (const otherController of pendingAttempts) if (otherController !== controller) otherController.abort()
    return connection
  }

  const directAttempt = runAttempt((signal) => options.connect(null, signal))
  const proxiedAttempt = runAttempt(async (signal) => {
    await Promise.race([directAttempt, sleep(options.headStartMs, null, { signal })]).catch(() => undefined)
    signal.throwIfAborted()
    if (proxy instanceof ProxyError) throw proxy
    return await options.connect(
      await openTunnel(proxy, target, env, withTimeout(FALLBACK_TUNNEL_TIMEOUT_MS, signal)),
      signal,
    )
  })

  return await Promise.any([directAttempt, proxiedAttempt]).catch(() => proxiedAttempt)
}
