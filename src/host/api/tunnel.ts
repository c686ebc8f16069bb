/**
 * Carries a TCP connection over a remote API connection, using an HTTP upgrade. The upgrade request passes the same
 * routing and permission checks as any other request, and the tunnel ends when the API closes the client's connection.
 */
import { type IncomingMessage, type Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { Transform } from 'node:stream'

export const TUNNEL_HEADERS = { connection: 'upgrade', upgrade: 'muster-tunnel' } as const

/**
 * Whether an HTTP request asks to upgrade its connection to a TCP tunnel. Only TLS connections qualify, which restricts
 * tunnels to the remote API and excludes the local socket and the dashboard.
 */
export const isTunnelRequest = ({ method, headers, socket }: IncomingMessage): boolean =>
  method === 'GET' &&
  headers.upgrade === TUNNEL_HEADERS.upgrade &&
  headers.connection === TUNNEL_HEADERS.connection &&
  'encrypted' in socket

/**
 * Passes HTTP upgrade requests to the server's normal request handlers. If a handler sends a response, such as an
 * error, instead of upgrading the connection, the connection is closed afterwards.
 */
export function routeUpgrades(server: Server): void {
  server.on('upgrade', (request, _, head) => {
    const { socket } = request
    socket.on('error', () => undefined).unshift(head)

    const response = new ServerResponse(request)
    response.shouldKeepAlive = false
    response.assignSocket(socket)
    response.once('finish', () => socket.destroySoon())
    server.emit('request', request, response)
  })
}

export function acceptTunnel(client: Socket, target: Socket): void {
  const headers = Object.entries(TUNNEL_HEADERS).map(([name, value]) => `${name}: ${value}\r\n`)
  client.write(`HTTP/1.1 101 Switching Protocols\r\n${headers.join('')}\r\n`)
  joinSockets(client, target)
}

/**
 * Copies data in both directions until either socket closes. A half-close is passed on.
 * @param createTransform creates a stream that the data of one direction passes through, for example to limit its rate
 */
export function joinSockets(first: Socket, second: Socket, createTransform?: () => Transform): void {
  const copy = (from: Socket, to: Socket): void => {
    const close = (): void => {
      if (from.readableEnded && !to.writableFinished) to.once('finish', () => to.destroy())
      else to.destroy()
    }

    from.allowHalfOpen = true
    from.on('error', () => undefined).setNoDelay(true)
    const source = createTransform ? from.pipe(createTransform()) : from
    source.pipe(to)

    if (from.destroyed) close()
    else from.once('close', close)
  }

  copy(first, second)
  copy(second, first)
}
