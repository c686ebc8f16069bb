/**
 * Tests whether packets reach a machine. Even a refused connection proves that they do. No reply suggests a firewall.
 */
import { createSocket } from 'node:dgram'
import { createConnection } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

/** How long to wait for the reply to a reachability probe. It is longer than any expected round trip. */
const REPLY_TIMEOUT_MS = 1_000
/** Probes are repeated because a datagram or its reply may be lost. */
const PROBE_ATTEMPTS = 3

/** Sends datagrams to a closed UDP port, and returns whether "port unreachable" came back. */
export async function isUdpRefused(address: string, port: number, bytes = 6): Promise<boolean> {
  const socket = createSocket(address.includes(':') ? 'udp6' : 'udp4')
  const refused = new Promise<true>((resolve) => {
    socket.on('error', (error: NodeJS.ErrnoException) => {
      if (error.code === 'ECONNREFUSED') resolve(true)
    })
  })

  try {
    const connectError = await new Promise<Error | undefined>((resolve) =>
      socket.connect(port, address, (error?: Error) => resolve(error)),
    )
    if (connectError) return false

    for (let attempt = 0; attempt < PROBE_ATTEMPTS; attempt++) {
      // Send again on each attempt. A datagram may be lost, and the kernel may report the ICMP "port unreachable" for
      // one datagram only when the next one is sent.
      socket.send(Buffer.alloc(bytes, 'muster'), () => undefined)
      if (await Promise.race([refused, sleep(REPLY_TIMEOUT_MS, false)])) return true
    }
    return false
  } finally {
    socket.close()
  }
}

/** Whether the machine accepts or refuses a TCP connection. A timeout or "host prohibited" does not count. */
export const answersTcp = async (address: string, port: number): Promise<boolean> =>
  (await probeTcp(address, port)) !== null

export function probeTcp(address: string, port: number): Promise<'open' | 'refused' | null> {
  return new Promise((resolve) => {
    const connection = createConnection({ host: address, port, timeout: PROBE_ATTEMPTS * REPLY_TIMEOUT_MS })

    const finish = (answer: 'open' | 'refused' | null): void => {
      connection.destroy()
      resolve(answer)
    }

    connection.once('connect', () => finish('open'))
    connection.once('timeout', () => finish(null))
    connection.once('error', ({ code }: NodeJS.ErrnoException) =>
      finish(code === 'ECONNREFUSED' ? 'refused' : null),
    )
  })
}
