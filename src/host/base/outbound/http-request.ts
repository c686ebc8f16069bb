/** Sends HTTP and HTTPS requests to servers outside the cluster, with the machine's proxy and CAs. */
import {
  Agent as HttpAgent,
  type IncomingMessage,
  type OutgoingHttpHeaders,
  request as requestHttp,
} from 'node:http'
import { Agent as HttpsAgent, request as requestHttps } from 'node:https'
import { isIP, type Socket } from 'node:net'
import { connect } from 'node:tls'
import { asError } from '../as-error.ts'
import { connectionFailureReason } from './failure-reason.ts'
import { findProxy, formatProxySuffix, ProxyError, toHostPort } from './proxies.ts'
import { connectToProxy, openTunnel } from './proxy-connection.ts'
import type { Variables } from './settings.ts'
import { trustedSecureContext } from './trusted-cas.ts'

const IDLE_TIMEOUT_MS = 30_000
/** The connection timeout per IP address of a host. Node's default of 250 ms is too short for satellite links. */
const CONNECT_ATTEMPT_TIMEOUT_MS = 2_000

export interface OutboundOptions {
  /** A PEM file with additional trusted CAs. */
  readonly caFile: string | null
  readonly env: Variables
}

export interface OutboundRequest {
  readonly method?: string
  readonly headers: OutgoingHttpHeaders
  readonly body?: string
  readonly signal: AbortSignal
}

/** Sends one request, without following redirects. The message of an error is meant for users. */
export async function sendRequest(
  url: URL,
  { body, ...request }: OutboundRequest,
  options: OutboundOptions,
): Promise<IncomingMessage> {
  const agent = createHttpAgent(url, options, request.signal)
  const headers = { 'user-agent': 'muster', ...request.headers }

  return await new Promise((resolve, reject) => {
    const clientRequest = (url.protocol === 'https:' ? requestHttps : requestHttp)(
      url,
      { ...request, headers, agent },
      resolve,
    )

    clientRequest.setTimeout(IDLE_TIMEOUT_MS, () => clientRequest.destroy(new Error('no answer')))
    clientRequest.on('error', (cause) => {
      const proxySuffix = cause instanceof ProxyError ? '' : formatProxySuffix(url, options.env)
      reject(
        new Error(`${connectionFailureReason(cause)}${proxySuffix && `; the request went${proxySuffix}`}`, {
          cause,
        }),
      )
    })
    clientRequest.end(body)
  })
}

/** Creates an agent for requests to the host of `url`. @throws if a proxy or CA setting is unusable */
export function createHttpAgent(
  url: URL,
  { caFile, env }: OutboundOptions,
  signal: AbortSignal,
  keepAlive = false,
): HttpAgent {
  const proxy = findProxy(url, env)
  const options = { keepAlive, autoSelectFamilyAttemptTimeout: CONNECT_ATTEMPT_TIMEOUT_MS }

  if (url.protocol !== 'https:') {
    // With proxyEnv, Node sends the absolute URL and the proxy's credentials.
    const agent = new HttpAgent({ ...options, proxyEnv: { HTTP_PROXY: proxy?.url.href } })
    return proxy === null ? agent : withSockets(agent, () => connectToProxy(proxy, env, signal))
  }

  const secureContext = trustedSecureContext(env, caFile)
  const agent = new HttpsAgent({ ...options, secureContext })
  if (proxy === null) return agent

  return withSockets(agent, async () => {
    const { host, port } = toHostPort(url)
    const socket = await openTunnel(proxy, { host, port }, env, signal)
    return connect({ socket, host, servername: isIP(host) === 0 ? host : '', secureContext })
  })
}

/**
 * Supplies an agent's sockets through `createConnection`, which is Node's extension point for that. Node's own tunnel
 * (`proxyEnv`) cannot be cancelled, and reaches an https:// proxy with neither a server name nor muster's CAs.
 */
const withSockets = (agent: HttpAgent, openSocket: () => Promise<Socket>): HttpAgent =>
  Object.assign(agent, {
    createConnection(_: unknown, callback: (error: Error | null, socket?: Socket) => void): void {
      openSocket().then(
        (socket) => callback(null, socket),
        (error: unknown) => callback(asError(error)),
      )
    },
  })
