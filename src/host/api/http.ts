/** Creates HTTP servers with connection limits and timeouts, and shuts them down gracefully. */
import { createServer, type Server } from 'node:http'
import { getRequestListener } from '@hono/node-server'
import { isTunnelRequest, routeUpgrades } from './tunnel.ts'

/** The connection limit, which protects the daemon from a client that leaks connections. */
const CONNECTIONS_MAX = 128
const REQUEST_TIMEOUT_MS = 10_000
/** How long shutdown waits before it closes open connections. Streaming responses never end by themselves. */
const SHUTDOWN_GRACE_MS = 250

interface Routes {
  readonly fetch: Parameters<typeof getRequestListener>[0]
}

export function createHttpServer({ fetch }: Routes): Server {
  const server = createServer(
    {
      requestTimeout: REQUEST_TIMEOUT_MS,
      headersTimeout: REQUEST_TIMEOUT_MS,
      shouldUpgradeCallback: isTunnelRequest,
    },
    getRequestListener(fetch),
  )
  server.maxConnections = CONNECTIONS_MAX
  routeUpgrades(server)
  return server
}

export function closeGracefully(server: Server): Promise<void> {
  return new Promise((resolve) => {
    const timer = setTimeout(() => server.closeAllConnections(), SHUTDOWN_GRACE_MS)
    server.close(() => {
      clearTimeout(timer)
      resolve()
    })
    server.closeIdleConnections()
  })
}
