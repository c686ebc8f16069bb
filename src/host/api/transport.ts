/** Sends requests to the daemon's API routes, and validates the responses. */
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { connect, type Socket } from 'node:net'
import type * as z from 'zod'
import { textLines } from '../base/files/text-lines.ts'
import { readLimited } from '../base/read-limited.ts'
import { DaemonApiError, NoDaemonError } from './errors.ts'
import { errorSchema, type PartOf, type Route, type RouteTable } from './route.ts'
import { TUNNEL_HEADERS } from './tunnel.ts'

export interface ApiRequest {
  readonly route: Route
  /** The URL path, including the query string. */
  readonly path: string
  readonly headers: Readonly<Record<string, string>>
  readonly body?: string | Uint8Array
}

export interface DaemonTransport {
  open(request: ApiRequest, signal: AbortSignal): Promise<IncomingMessage>
}

type Arguments<R, Request = PartOf<R, 'request', 'input'>> = [Request] extends [never]
  ? [signal?: AbortSignal]
  : [request: Request, signal?: AbortSignal]

/** A client method for each route in a table of API routes. */
export type RouteMethods<Table> = {
  readonly [Name in keyof Table]: (
    ...given: Arguments<Table[Name]>
  ) => Table[Name] extends { lines: z.ZodType }
    ? AsyncGenerator<PartOf<Table[Name], 'lines', 'output'>, void, undefined>
    : Promise<Table[Name] extends { isTunnel: true } ? Socket : PartOf<Table[Name], 'answer', 'output'>>
}

/** The response size limit. It allows for the largest status document, with 4,096 nodes of less than 1 KiB each. */
const RESPONSE_BYTES_MAX = 16 * 1024 * 1024

export function routeMethods<Table extends RouteTable>(
  transport: DaemonTransport,
  table: Table,
): RouteMethods<Table> {
  const methodOf = (route: Route) => {
    const { answer, lines } = route

    const call = (given: object, signal?: AbortSignal) => {
      const request = requestOf(route, given)
      if (route.isTunnel) return openTunnel(transport, request, signal)
      return lines
        ? linesOf(transport, request, lines, signal)
        : answer && exchange(transport, request, answer, signal)
    }

    return route.request ? call : (signal?: AbortSignal) => call({}, signal)
  }

  return Object.fromEntries(Object.entries(table).map(([name, route]) => [name, methodOf(route)])) as never
}

export function requestOf(route: Route, given: object): ApiRequest {
  if (route.takesBytes && 'body' in given && given.body instanceof Uint8Array) {
    const { body, ...query } = given
    return {
      route,
      path: withQuery(route, query),
      headers: { 'content-type': 'application/octet-stream' },
      body,
    }
  }
  if (route.method === 'POST') {
    return {
      route,
      path: route.path,
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(given),
    }
  }
  return { route, path: withQuery(route, given), headers: {} }
}

function withQuery({ path }: Route, given: object): string {
  const query = new URLSearchParams(
    Object.entries(given).filter(([, value]) => value !== undefined && value !== null),
  )
  return query.size === 0 ? path : `${path}?${query}`
}

async function* linesOf<T>(
  transport: DaemonTransport,
  request: ApiRequest,
  schema: z.ZodType<T>,
  signal = new AbortController().signal,
): AsyncGenerator<T, void, undefined> {
  const { isEndless } = request.route
  let response: IncomingMessage | undefined
  try {
    response = await transport.open(request, signal)
    if (response.statusCode !== 200) throw refusal(jsonOf(await textOf(response)))
    for await (const line of textLines(response)) {
      const value = jsonOf(line)
      if (errorSchema.safeParse(value).success) throw refusal(value)
      yield parse(value, schema)
    }
  } catch (error) {
    // A stream marked `isEndless`, such as the event log, runs until the daemon exits. A closed connection is the
    // normal end of such a stream, so it is not reported as an error.
    const ended = response !== undefined && isEndless && !(error instanceof DaemonApiError)
    if (!signal.aborted && !ended) throw isKnown(error) ? error : connectionLost(error)
  } finally {
    response?.destroy()
  }
}

const isKnown = (error: unknown): boolean => error instanceof DaemonApiError || error instanceof NoDaemonError

const connectionLost = (cause?: unknown): NoDaemonError =>
  new NoDaemonError('the connection broke while the daemon was responding', 'try again', { cause })

export async function exchange<T>(
  transport: DaemonTransport,
  request: ApiRequest,
  schema: z.ZodType<T>,
  cancel?: AbortSignal,
): Promise<T> {
  const { timeoutMs } = request.route
  const timeout = AbortSignal.timeout(timeoutMs)
  const signal = cancel === undefined ? timeout : AbortSignal.any([timeout, cancel])
  try {
    const response = await transport.open(request, signal)
    const value = jsonOf(await textOf(response))
    if (response.statusCode === 200 || response.statusCode === 409) return parse(value, schema)
    throw refusal(value)
  } catch (error) {
    cancel?.throwIfAborted()
    if (!timeout.aborted) throw error
    throw timedOut(timeoutMs)
  }
}

/**
 * Opens a TCP tunnel through the daemon's API. The request timeout limits only the setup, not the tunnel's lifetime.
 */
async function openTunnel(
  transport: DaemonTransport,
  request: ApiRequest,
  cancel?: AbortSignal,
): Promise<Socket> {
  const { timeoutMs } = request.route
  const timeout = new AbortController()
  const timer = setTimeout(() => timeout.abort(), timeoutMs)
  const signal = cancel === undefined ? timeout.signal : AbortSignal.any([timeout.signal, cancel])
  try {
    const response = await transport.open({ ...request, headers: TUNNEL_HEADERS }, signal)
    if (response.statusCode === 101) return response.socket
    throw refusal(jsonOf(await textOf(response)))
  } catch (error) {
    throw timeout.signal.aborted ? timedOut(timeoutMs) : error
  } finally {
    clearTimeout(timer)
  }
}

const timedOut = (timeoutMs: number): DaemonApiError =>
  new DaemonApiError(
    'MUSTER_E_API_TIMEOUT',
    `the daemon did not answer within ${timeoutMs / 1_000} s`,
    "check the connection to the daemon, the daemon's log, and whether the machine is overloaded",
  )

export const overSocket = (socketPath: string): DaemonTransport => ({
  open: ({ route: { method }, path, headers, body }, signal) =>
    new Promise((resolve, reject) => {
      const createConnection = (): Socket => connect({ path: socketPath })
      const request = httpRequest({ createConnection, method, path, headers, signal }, resolve)
      request.once('error', (error: NodeJS.ErrnoException) => reject(unreachable(socketPath, error)))
      request.end(body)
    }),
})

async function textOf(response: IncomingMessage): Promise<string> {
  const bytes = await readLimited(response, RESPONSE_BYTES_MAX).catch((error: unknown) => {
    throw connectionLost(error)
  })
  if (bytes === null) throw invalidResponse('it is too long')
  return bytes.toString('utf8')
}

function jsonOf(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (error) {
    throw invalidResponse('it is not JSON', error)
  }
}

function parse<T>(value: unknown, schema: z.ZodType<T>): T {
  // A command parses few responses, so compiling the schema would cost more than it saves.
  const result = schema.safeParse(value, { jitless: true })
  if (result.success) return result.data
  const [issue] = result.error.issues
  throw invalidResponse(
    issue === undefined ? 'it does not have the expected form' : `${issue.path.join('.')}: ${issue.message}`,
  )
}

const invalidResponse = (why: string, cause?: unknown): DaemonApiError =>
  new DaemonApiError(
    'MUSTER_E_API_ANSWER',
    `cannot parse the daemon's response: ${why}`,
    'the CLI and the daemon may have different versions: restart the daemon so that it runs the installed version',
    { cause },
  )

function refusal(value: unknown): DaemonApiError {
  const { error } = parse(value, errorSchema)
  return new DaemonApiError(error.code, error.message, error.hint)
}

function unreachable(socketPath: string, error: NodeJS.ErrnoException): Error {
  if (error.name === 'AbortError') return error
  if (error.code === 'EACCES' || error.code === 'EPERM') {
    return new DaemonApiError(
      'MUSTER_E_API_DENIED',
      `no permission to use ${socketPath}`,
      'run this as root, or as a member of the group muster',
      { cause: error },
    )
  }
  return new NoDaemonError(
    `no daemon answers at ${socketPath}${error.code === undefined ? '' : ` (${error.code})`}`,
    'start it with `systemctl start muster`, or in the foreground with `muster up`. If that fails, run `muster doctor`. If the daemon uses a different socket, pass --socket',
    { cause: error },
  )
}
