/** Finds free ports on this computer. */
import { once } from 'node:events'
import { type AddressInfo, createServer, type Server } from 'node:net'

/** Starts the server on a free port of 127.0.0.1, and returns that port. */
export async function listenOnLoopback(server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return (server.address() as AddressInfo).port
}

/** Returns a free TCP port on loopback. */
export async function freePort(): Promise<number> {
  const server = createServer()
  const port = await listenOnLoopback(server)
  await once(server.close(), 'close')
  return port
}
