/** Checks that a TCP port is free before etcd or Kubernetes starts, because they crash if it is in use. */
import { once } from 'node:events'
import { createServer } from 'node:net'
import { errorCode } from '../../core/base/error-text.ts'
import { addressMissing, portTaken } from './datastore-problems.ts'

/**
 * An otherwise unused loopback address, on which muster test-binds a port before the mesh is up. Binding fails only if
 * another program listens on the same port on all addresses.
 */
export const PROBE_ADDRESS = '127.0.0.86'

export async function checkPortFree(address: string, port: number): Promise<void> {
  const server = createServer()
  server.listen({ host: address, port, exclusive: true })

  try {
    await once(server, 'listening')
  } catch (error) {
    const code = errorCode(error)
    if (code === 'EADDRINUSE') throw portTaken(address, port)
    if (code === 'EADDRNOTAVAIL') throw addressMissing(address)
    throw error
  }

  server.close()
  await once(server, 'close')
}
