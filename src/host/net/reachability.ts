/** Whether packets reach a machine: its kernel refuses if no program listens. Silence means a firewall. */
import { createSocket } from 'node:dgram'
import { createConnection } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

/** Longer than any round trip. */
const ANSWER_MS = 1_000
/** A datagram or its answer may get lost. */
const TRIES = 3

/** @param port on which nothing listens */
export async function isUdpRefused(address: string, port: number, bytes = 6): Promise<boolean> {
  const socket = createSocket(address.includes(':') ? 'udp6' : 'udp4')
  const refused = new Promise<true>((resolve) => {
    socket.on('error', (error: NodeJS.ErrnoException) => {
      if (error.code === 'ECONNREFUSED') resolve(true)
    })
  })
  try {
    await new Promise<void>((resolve) => socket.connect(port, address, () => resolve()))
    for (let n = 0; n < TRIES; n++) {
      // The kernel may report the refusal only at the socket's next use.
      socket.send(Buffer.alloc(bytes, 'muster'), () => undefined)
      if (await Promise.race([refused, sleep(ANSWER_MS, false)])) return true
    }
    return false
  } finally {
    socket.close()
  }
}

/** Even by refusing, but not by a firewall's rejection. */
export const answersTcp = async (address: string, port: number): Promise<boolean> =>
  (await probeTcp(address, port)) !== null

export function probeTcp(address: string, port: number): Promise<'open' | 'refused' | null> {
  return new Promise((resolve) => {
    const connection = createConnection({ host: address, port, timeout: TRIES * ANSWER_MS })
    const end = (answer: 'open' | 'refused' | null): void => {
      connection.destroy()
      resolve(answer)
    }
    connection.once('connect', () => end('open'))
    connection.once('timeout', () => end(null))
    connection.once('error', ({ code }: NodeJS.ErrnoException) =>
      end(code === 'ECONNREFUSED' ? 'refused' : null),
    )
  })
}
