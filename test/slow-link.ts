/** TCP proxies on loopback that imitate a busy or a distant machine. */
import { connect, createServer, type Socket } from 'node:net'
import { listenOnLoopback } from '../lab/machines/free-port.ts'

export interface SlowLink {
  readonly port: number
  close(): void
}

/** Forwards to a local port, and delays the first response on each connection. */
export const slowLink = (to: number, delayMs: number): Promise<SlowLink> =>
  openLink(to, (client, upstream) => {
    client.pipe(upstream)
    setTimeout(() => upstream.pipe(client), delayMs)
  })

/** Forwards to a local port, and delays all data in both directions. */
export const delayedLink = (to: number, ms: number): Promise<SlowLink> =>
  openLink(to, (client, upstream) => {
    client.on('data', (bytes) => setTimeout(() => upstream.write(bytes), ms))
    upstream.on('data', (bytes) => setTimeout(() => client.write(bytes), ms))
  })

async function openLink(to: number, join: (client: Socket, upstream: Socket) => void): Promise<SlowLink> {
  const sockets = new Set<Socket>()
  const server = createServer((client) => {
    const upstream = connect(to, '127.0.0.1')
    for (const [one, other] of [
      [client, upstream],
      [upstream, client],
    ] as const) {
      sockets.add(one)
      one.on('error', () => undefined)
      one.on('close', () => {
        sockets.delete(one)
        other.destroy()
      })
    }
    join(client, upstream)
  })
  const port = await listenOnLoopback(server)
  return {
    port,
    close: () => {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}
