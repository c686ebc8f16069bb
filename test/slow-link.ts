/** TCP proxies on loopback that imitate a busy or a distant machine. */
import { connect, createServer, type Socket } from 'node:net'
import { listenOnLoopback } from '../lab/machines/free-port.ts'

export interface SlowLink {
  readonly port: number
  close(): void
}

/** Forwards to a local port, and delays the first response on each connection. */
export const slowLink = (to: number, heldMs: number): Promise<SlowLink> =>
  openLink(to, (near, far) => {
    near.pipe(far)
    setTimeout(() => far.pipe(near), heldMs)
  })

/** Forwards to a local port, and delays all data in both directions. */
export const delayedLink = (to: number, ms: number): Promise<SlowLink> =>
  openLink(to, (near, far) => {
    near.on('data', (bytes) => setTimeout(() => far.write(bytes), ms))
    far.on('data', (bytes) => setTimeout(() => near.write(bytes), ms))
  })

async function openLink(to: number, join: (near: Socket, far: Socket) => void): Promise<SlowLink> {
  const sockets = new Set<Socket>()
  const server = createServer((near) => {
    const far = connect(to, '127.0.0.1')
    for (const [one, other] of [
      [near, far],
      [far, near],
    ] as const) {
      sockets.add(one)
      one.on('error', () => undefined)
      one.on('close', () => {
        sockets.delete(one)
        other.destroy()
      })
    }
    join(near, far)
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
