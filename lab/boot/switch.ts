/**
 * An Ethernet switch for QEMU machines, which prefix each frame with its length (QEMU: net/socket.c). Frames go only
 * to their destination, because QEMU's router answers for any address.
 */
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'

interface Switch extends AsyncDisposable {
  /** Machines connect to this port on loopback. */
  readonly port: number
}

const LENGTH_BYTES = 4
const ADDRESS_BYTES = 6
/** Bytes buffered for a slow machine. Further frames are dropped, as by any switch. */
const BUFFERED_BYTES_MAX = 4 * 1024 * 1024

export async function startSwitch(): Promise<Switch> {
  const cables = new Set<Socket>()
  /** Connections by MAC address. A machine that has sent nothing yet gets only broadcasts. */
  const known = new Map<string, Socket>()
  const pass = (frame: Buffer, from: Socket): void => {
    const addressAt = (start: number): string => frame.toString('hex', start, start + ADDRESS_BYTES)
    const to = LENGTH_BYTES
    known.set(addressAt(to + ADDRESS_BYTES), from)
    const isMulticast = ((frame[to] ?? 0) & 1) === 1
    for (const cable of isMulticast ? cables : [known.get(addressAt(to))])
      if (cable !== undefined && cable !== from && cable.writableLength < BUFFERED_BYTES_MAX)
        cable.write(frame)
  }
  const server = createServer({ noDelay: true }, (cable) => {
    cables.add(cable)
    let rest: Buffer = Buffer.alloc(0)
    cable.on('data', (bytes: Buffer) => {
      rest = rest.length === 0 ? bytes : Buffer.concat([rest, bytes])
      while (rest.length >= LENGTH_BYTES) {
        const end = LENGTH_BYTES + rest.readUInt32BE()
        if (rest.length < end) return
        pass(rest.subarray(0, end), cable)
        rest = rest.subarray(end)
      }
    })
    // A power cut resets the connection.
    cable.on('error', () => undefined)
    cable.on('close', () => void cables.delete(cable))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const address = server.address()
  if (address === null || typeof address === 'string') throw new Error('this is no TCP server')
  return {
    port: address.port,
    [Symbol.asyncDispose]: async () => {
      for (const cable of cables) cable.destroy()
      server.close()
      await once(server, 'close')
    },
  }
}
