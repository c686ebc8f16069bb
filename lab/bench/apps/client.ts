/**
 * A customer: asks each site five times a second, each time over a new connection, and waits two seconds.
 * It prints a line for each request, and ends with its input.
 *
 *     node client.ts ADDRESS SITE…
 */
import { get } from 'node:http'

export interface Request {
  readonly site: string
  /** When it began; milliseconds since 1970. */
  readonly at: number
  /** Null if it succeeded. */
  readonly failure: string | null
}

const [address, ...sites] = process.argv.slice(2)

function ask(site: string): void {
  const at = Date.now()
  const report = (failure: string | null): void =>
    console.log(JSON.stringify({ site, at, failure } satisfies Request))
  const options = { headers: { host: site }, agent: false, signal: AbortSignal.timeout(2_000) }
  get(`http://${address}/`, options, (response) => {
    response.on('error', () => undefined).resume()
    report(response.statusCode === 200 ? null : `status ${response.statusCode}`)
  }).on('error', (error) => report(error.message))
}

setInterval(() => sites.forEach(ask), 200)
process.stdin.on('end', () => process.exit(0)).resume()
