/**
 * A customer: asks each site five times a second, each time over a new connection, and waits two seconds.
 * It prints a line for each request, and ends with its input.
 *
 *     node client.ts ADDRESS SITE…
 */
import { get, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'

export interface Request {
  readonly site: string
  /** When it began; milliseconds since 1970. */
  readonly at: number
  /** Null if it succeeded. */
  readonly failure: string | null
}

const [address, ...sites] = process.argv.slice(2)

async function failureOf(site: string): Promise<string | null> {
  const options = { headers: { host: site }, agent: false, signal: AbortSignal.timeout(2_000) }
  const response = await new Promise<IncomingMessage>((resolve, reject) =>
    get(`http://${address}/`, options, resolve).on('error', reject),
  )
  const page = await text(response)
  // Another app may answer in the place of one without pods.
  return page.includes(`the ${site.split('.')[0]}.`) ? null : `${response.statusCode} ${page.slice(0, 40)}`
}

async function ask(site: string): Promise<void> {
  const at = Date.now()
  const failure = await failureOf(site).catch((error: Error) => error.message)
  console.log(JSON.stringify({ site, at, failure } satisfies Request))
}

setInterval(() => {
  for (const site of sites) void ask(site)
}, 200)
process.stdin.on('end', () => process.exit(0)).resume()
