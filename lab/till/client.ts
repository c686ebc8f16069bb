/**
 * Sends the example till ten sales a second, each over a new connection. Prints a line for each sale, and exits when
 * its input closes.
 *
 *     node client.ts ADDRESS
 */
import { randomUUID } from 'node:crypto'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'

export interface Sale {
  readonly item: string
  /** When the request began and ended, as Unix time in milliseconds. */
  readonly at: number
  readonly endedAt: number
  /** The pod that has acknowledged the row, or null if the request failed. */
  readonly pod: string | null
}

const PORT = 7_000
const INTERVAL_MS = 100
/** The timeout is longer than a pause of the app, so that the pause can be measured. */
const TIMEOUT_MS = 5_000

async function sell(host: string): Promise<void> {
  const [item, at] = [randomUUID(), Date.now()]
  const socket = connect({ host, port: PORT, signal: AbortSignal.timeout(TIMEOUT_MS) })
  socket.end(`${item}\n`)

  const answer = await text(socket).catch(() => '')
  const pod = /^ok \d+ (\S+)\n/.exec(answer)?.[1] ?? null
  console.log(JSON.stringify({ item, at, endedAt: Date.now(), pod } satisfies Sale))
}

setInterval(() => sell(process.argv[2] ?? ''), INTERVAL_MS)
process.stdin.on('end', () => process.exit(0)).resume()
