/**
 * Serves the read-only dashboard and the unauthenticated API routes on the configured addresses and on this machine's
 * mesh address. If an address cannot be bound, the server keeps retrying.
 */

import type { Server } from 'node:http'
import { isIP } from 'node:net'
import { getConnInfo } from '@hono/node-server/conninfo'
import type { HostProblem } from '../../core/base/problem.ts'
import { type OnBug, rethrow } from '../../core/status/guard.ts'
import { type OpenView, openRoutes, type RouteOptions } from '../../host/api/handlers.ts'
import { closeGracefully, createHttpServer } from '../../host/api/http.ts'
import type { ErrorDocument } from '../../host/api/route.ts'
import { errorResponse, json, type RouteMiddleware, type Routes } from '../../host/api/routing.ts'
import type { Clock } from '../../host/base/clock.ts'
import { SYSTEM_CLOCK } from '../../host/base/clock.ts'
import type { Listener } from '../../host/base/host-port.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import { KeyedRateLimits } from '../../host/base/rate-limit.ts'
import { refuseOutsider } from '../../host/net/mesh/outsiders.ts'
import type { IsClusterInternal } from '../../host/net/p2p/addresses/cluster-internal.ts'
import { addAssets } from './assets.ts'
import { contentSecurityPolicy } from './content-security-policy.ts'
import { publicHealth, publicHistory, publicStatus } from './core/public-view.ts'
import { renderDashboard } from './render.ts'

export interface DashboardOptions extends RouteOptions, Listener {
  readonly log: WriteLog
  readonly onBug?: OnBug
  readonly clock?: Clock
  readonly isClusterInternal?: IsClusterInternal
}

export interface DashboardServer {
  setMeshAddress(address: string | null): void
  problems(): readonly HostProblem[]
  close(): Promise<void>
}

type DashboardView = OpenView & Pick<RouteOptions['view'], 'health'>

const LISTEN_RETRY_DELAY_MS = 2_000
/** The rate limit per client IP. A browser sends three requests on load, then at most two per second. */
const REQUESTS_PER_SECOND = 5
const REQUESTS_BURST = 30
const IDLE_TIMEOUT_MS = 30_000
const WILDCARD_ADDRESSES = ['0.0.0.0', '::']

export function startDashboardServer(options: DashboardOptions): DashboardServer {
  const { clock = SYSTEM_CLOCK } = options
  const view: DashboardView = {
    status: () => publicStatus(options.view.status()),
    history: () => publicHistory(options.view.history()),
    metrics: () => options.view.metrics(),
    health: async () => publicHealth(await options.view.health(), options.view.status()),
  }

  const routes = openRoutes(
    { ...options, view },
    requireIpHost,
    rateLimit(REQUESTS_PER_SECOND, REQUESTS_BURST, clock),
  )
  addDashboardRoutes(routes, view, clock, options.onBug)

  const listeners = new DashboardListeners(routes, options, clock)
  return {
    setMeshAddress: (address) => listeners.setMeshAddress(address),
    problems: () => listeners.problems(),
    close: () => listeners.close(),
  }
}

/** Keeps one HTTP server listening on each configured address and on the mesh address. */
class DashboardListeners {
  readonly #routes: Routes
  readonly #options: DashboardOptions
  readonly #clock: Clock
  readonly #servers = new Map<string, Server>()
  /** The error code for each address that could not be bound. */
  readonly #listenErrors = new Map<string, string>()
  readonly #closing = new AbortController()
  #meshAddress: string | null = null
  #pendingRetry: Promise<void> | null = null

  constructor(routes: Routes, options: DashboardOptions, clock: Clock) {
    this.#routes = routes
    this.#options = options
    this.#clock = clock
    this.#reconcile()
  }

  setMeshAddress(address: string | null): void {
    this.#meshAddress = address
    this.#reconcile()
  }

  problems(): HostProblem[] {
    return [...this.#listenErrors].map(([address, code]) => listenProblem(address, this.#options.port, code))
  }

  async close(): Promise<void> {
    this.#closing.abort()
    const openServers = [...this.#servers.values()]
    this.#servers.clear()
    await Promise.all(openServers.map(closeGracefully))
  }

  #desiredAddresses(): string[] {
    const { port, listen } = this.#options
    if (port === 0 || this.#closing.signal.aborted) return []

    const configured = [...new Set(listen)]
    const meshAddress = this.#meshAddress
    if (meshAddress === null || configured.includes(meshAddress)) return configured

    // Do not listen separately on the mesh address if a wildcard address such as 0.0.0.0 already covers it.
    const hasWildcard = configured.some((address) => WILDCARD_ADDRESSES.includes(address))
    return hasWildcard ? configured : [meshAddress, ...configured]
  }

  #reconcile(): void {
    const addresses = this.#desiredAddresses()
    for (const [address, server] of this.#servers) {
      if (addresses.includes(address)) continue
      this.#servers.delete(address)
      this.#listenErrors.delete(address)
      void closeGracefully(server)
    }

    for (const address of addresses) if (!this.#servers.has(address)) this.#listen(address)
  }

  #listen(address: string): void {
    const { port, isClusterInternal } = this.#options
    const server = createHttpServer(this.#routes)
    server.setTimeout(IDLE_TIMEOUT_MS)
    this.#servers.set(address, server)

    server.on('connection', (socket) => {
      if (address === this.#meshAddress) refuseOutsider(socket, isClusterInternal)
    })
    server.once('listening', () => {
      this.#listenErrors.delete(address)
      this.#options.log('info', 'page.opened', { address, port })
    })
    server.on('error', (error: NodeJS.ErrnoException) => {
      if (this.#servers.get(address) !== server) return
      this.#servers.delete(address)
      server.close()
      this.#listenErrors.set(address, error.code ?? error.message)
      this.#scheduleRetry()
    })

    server.listen({ host: address, port, ipv6Only: address.includes(':') })
  }

  #scheduleRetry(): void {
    if (this.#pendingRetry !== null) return
    this.#pendingRetry = this.#clock.sleep(LISTEN_RETRY_DELAY_MS, this.#closing.signal).then(
      () => {
        this.#pendingRetry = null
        this.#reconcile()
      },
      () => undefined,
    )
  }
}

function addDashboardRoutes(routes: Routes, view: DashboardView, clock: Clock, onBug = rethrow): void {
  addAssets(routes)
  routes.get('/', async (request) => {
    const health = await view.health().catch((error: unknown) => {
      onBug('page.health', error)
      return null
    })
    return request.html(
      renderDashboard(
        { status: view.status(), health, history: view.history(), onBug },
        new Date(clock.now()),
      ),
      200,
      {
        'cache-control': 'no-store',
        'content-security-policy': contentSecurityPolicy('none'),
        'x-content-type-options': 'nosniff',
      },
    )
  })
}

const listenProblem = (address: string, port: number, code: string): HostProblem => ({
  code: 'page.address',
  message: `cannot serve the dashboard at ${address}, port ${port}: ${code === 'EADDRINUSE' ? 'the port is already in use' : code}`,
  hint: 'set page.listen to an address of this machine, and page.port to a free port; port 0 disables the dashboard',
})

/**
 * Rejects requests whose Host header is not an IP address or localhost. This prevents DNS rebinding, where a web site
 * points its own domain at this machine to read the responses through a visitor's browser.
 */
const requireIpHost: RouteMiddleware = async ({ req }, next) => {
  const { hostname } = new URL(req.url)
  return hostname === 'localhost' || isIP(hostname.replace(/^\[(.*)\]$/, '$1')) !== 0
    ? await next()
    : errorResponse(421, hostNameRejected)
}

/** Limits the request rate per client IP before any handler runs, because every pod can reach this server. */
function rateLimit(perSecond: number, burst: number, clock: Clock): RouteMiddleware {
  const rateLimits = new KeyedRateLimits(perSecond, burst)
  return async (request, next) =>
    rateLimits.take(getConnInfo(request).remote.address ?? '', clock.monotonic())
      ? await next()
      : json({ error: tooManyRequests } satisfies ErrorDocument, 429, { 'retry-after': '1' })
}

const tooManyRequests: ErrorDocument['error'] = {
  code: 'MUSTER_E_API_TOO_OFTEN',
  message: 'too many requests from this address',
  hint: 'try again in a second',
}

const hostNameRejected: ErrorDocument['error'] = {
  code: 'MUSTER_E_API_NAME',
  message: 'open the dashboard by the machine’s IP address, not by a host name',
  hint: '`muster status` shows the addresses',
}
