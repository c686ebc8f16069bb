/**
 * Requests each site five times a second, over a new connection and with a timeout of two seconds. Prints a line for
 * each request, and exits when its input closes.
 *
 *     node client.ts ADDRESS SITE…
 */
import { get, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'

export interface Request {
  readonly site: string
  /** The start of the request, as Unix time in milliseconds. */
  readonly at: number
  readonly tookMs: number
  /** The reason for the failure, or null if the request succeeded. */
  readonly failure: string | null
}

const TIMEOUT_MS = 2_000

const [address = '', ...sites] = process.argv.slice(2)

async function read(site: string, at: number): Promise<void> {
  const options = {
    headers: { host: `${site}.test` },
    agent: false,
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }
  const response = await new Promise<IncomingMessage>((resolve, reject) =>
    get(`http://${address}/?${at}`, options, resolve).on('error', reject),
  )
  const page = await text(response)
  // Check the body, because the Ingress routes to another app while the requested app has no pods.
  if (!page.includes(`the ${site}.`)) throw new Error(`${response.statusCode} ${page.slice(0, 40)}`)
}

async function ask(site: string): Promise<void> {
  const at = Date.now()
  const failure = await read(site, at).then(
    () => null,
    (error: Error) => error.message,
  )
  console.log(JSON.stringify({ site, at, tookMs: Date.now() - at, failure } satisfies Request))
}

for (const site of sites) setInterval(() => ask(site), 200)
process.stdin.on('end', () => process.exit(0)).resume()
