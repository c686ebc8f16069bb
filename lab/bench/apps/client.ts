/**
 * Requests each site five times a second, each time over a new connection, and waits two seconds. At the
 * site `books` it writes a row to PostgreSQL instead, twice a second. It prints a line for each request, and ends
 * with its input.
 *
 *     node client.ts ADDRESS SITE…
 */
import { execFile } from 'node:child_process'
import { get, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'
import { promisify } from 'node:util'

export interface Request {
  readonly site: string
  /** The start in Unix milliseconds, which is also the number of the written row. */
  readonly at: number
  readonly tookMs: number
  /** Null if it succeeded. */
  readonly failure: string | null
}

const TIMEOUT_MS = 2_000
/** /usr/bin/psql is a script that takes longer than the request. */
const PSQL = '/usr/lib/postgresql/15/bin/psql'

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
  // Another app may answer in the place of one without pods.
  if (!page.includes(`the ${site}.`)) throw new Error(`${response.statusCode} ${page.slice(0, 40)}`)
}

async function write(row: number): Promise<void> {
  const args = [`host=${address} user=app sslmode=disable`, '-c', `insert into sales values (${row})`]
  await promisify(execFile)(PSQL, args, { timeout: TIMEOUT_MS }).catch(({ stderr }) => {
    throw new Error(String(stderr).split('\n')[0]?.split(': ').at(-1) || 'timeout')
  })
}

async function ask(site: string): Promise<void> {
  const at = Date.now()
  const failure = await (site === 'books' ? write(at) : read(site, at)).then(
    () => null,
    (error: Error) => error.message,
  )
  console.log(JSON.stringify({ site, at, tookMs: Date.now() - at, failure } satisfies Request))
}

for (const site of sites) setInterval(() => ask(site), site === 'books' ? 500 : 200)
process.stdin.on('end', () => process.exit(0)).resume()
