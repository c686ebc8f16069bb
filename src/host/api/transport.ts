/** Sends requests to the daemon's API routes, and validates the responses. */
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { connect, type Socket } from 'node:net'
import type * as z from 'zod'
import { textLines } from '../base/files/text-lines.ts'
import { readLimited } from '../base/read-limited.ts'
import { DaemonApiError, NoDaemonError, OldDaemonError } from './errors.ts'
import { errorSchema, type Route, type RouteSchemaType, type RouteTable } from './route.ts'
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

type Arguments<R, Request = RouteSchemaType<R, 'request', 'input'>> = [Request] extends [never]
  ? [signal?: AbortSignal]
  : [request: Request, signal?: AbortSignal]

/** A client method for each route in a table of API routes. */
export type RouteMethods<Table> = {
  readonly [Name in keyof Table]: (
    ...input: Arguments<Table[Name]>
  ) => Table[Name] extends { lines: z.ZodType }
    ? AsyncGenerator<RouteSchemaType<Table[Name], 'lines', 'output'>, void, undefined>
    : Promise<
        Table[Name] extends { isTunnel: true } ? Socket : RouteSchemaType<Table[Name], 'answer', 'output'>
      >
}

/** The response size limit. It allows for the largest status document, with 4,096 nodes of less than 1 KiB each. */
const RESPONSE_BYTES_MAX = 16 * 1024 * 1024

export function routeMethods<Table extends RouteTable>(
  transport: DaemonTransport,
  table: Table,
): RouteMethods<Table> {
  const createMethod = (route: Route) => {
    const { answer, lines } = route

    const call = (input: object, signal?: AbortSignal) => {
      const request = buildApiRequest(route, input)
      if (route.isTunnel) return openTunnel(transport, request, signal)
      return lines
        ? streamLines(transport, request, lines, signal)
        : answer && sendApiRequest(transport, request, answer, signal)
    }

    return route.request ? call : (signal?: AbortSignal) => call({}, signal)
  }

  return Object.fromEntries(
    Object.entries(table).map(([name, route]) => [name, createMethod(route)]),
  ) as never
}

export function buildApiRequest(route: Route, input: object): ApiRequest {
  if (route.takesBytes && 'body' in input && input.body instanceof Uint8Array) {
    const { body, ...query } = input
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
      body: JSON.stringify(input),
    }
  }

  return { route, path: withQuery(route, input), headers: {} }
}

function withQuery({ path }: Route, input: object): string {
  const query = new URLSearchParams(
    Object.entries(input).filter(([, value]) => value !== undefined && value !== null),
  )
  return query.size === 0 ? path : `${path}?${query}`
}

async function* streamLines<T>(
  transport: DaemonTransport,
  request: ApiRequest,
  schema: z.ZodType<T>,
  signal = new AbortController().signal,
): AsyncGenerator<T, void, undefined> {
  const { isEndless } = request.route
  let response: IncomingMessage | undefined
  try {
    response = await transport.open(request, signal)
    if (response.statusCode !== 200) throw refusalError(parseJson(await readBody(response)))
    for await (const line of textLines(response)) {
      const value = parseJson(line)
      if (errorSchema.safeParse(value).success) throw refusalError(value)
      yield parseResponse(value, schema)
    }
  } catch (error) {
    // A stream marked `isEndless`, such as the event log, runs until the daemon exits. A closed connection is the
    // normal end of such a stream, so it is not reported as an error.
    const isNormalEnd = response !== undefined && isEndless && !(error instanceof DaemonApiError)
    if (!signal.aborted && !isNormalEnd) throw isClientError(error) ? error : connectionLostError(error)
  } finally {
    response?.destroy()
  }
}

const isClientError = (error: unknown): boolean =>
  error instanceof DaemonApiError || error instanceof NoDaemonError || error instanceof OldDaemonError

const connectionLostError = (cause?: unknown): NoDaemonError =>
  new NoDaemonError('the connection broke while the daemon was responding', 'try again', { cause })

export async function sendApiRequest<T>(
  transport: DaemonTransport,
  request: ApiRequest,
  schema: z.ZodType<T>,
  cancelSignal?: AbortSignal,
): Promise<T> {
  const { timeoutMs } = request.route
  const timeout = AbortSignal.timeout(timeoutMs)
  const signal = cancelSignal === undefined ? timeout : AbortSignal.any([timeout, cancelSignal])

  try {
    const response = await transport.open(request, signal)
    const value = parseJson(await readBody(response))
    if (response.statusCode === 200 || response.statusCode === 409) return parseResponse(value, schema)
    throw refusalError(value)
  } catch (error) {
    cancelSignal?.throwIfAborted()
    if (!timeout.aborted) throw error
    throw timeoutError(timeoutMs)
  }
}

/**
 * Opens a TCP tunnel through the daemon's API. The request timeout limits only the setup, not the tunnel's lifetime.
 */
async function openTunnel(
  transport: DaemonTransport,
  request: ApiRequest,
  cancelSignal?: AbortSignal,
): Promise<Socket> {
  const { timeoutMs } = request.route
  const timeout = new AbortController()
  const timer = setTimeout(() => timeout.abort(), timeoutMs)
  const signal = cancelSignal === undefined ? timeout.signal : AbortSignal.any([timeout.signal, cancelSignal])

  try {
    const response = await transport.open({ ...request, headers: TUNNEL_HEADERS }, signal)
    if (response.statusCode === 101) return response.socket
    throw refusalError(parseJson(await readBody(response)))
  } catch (error) {
    throw timeout.signal.aborted ? timeoutError(timeoutMs) : error
  } finally {
    clearTimeout(timer)
  }
}

const timeoutError = (timeoutMs: number): DaemonApiError =>
  new DaemonApiError(
    'MUSTER_E_API_TIMEOUT',
    `the daemon did not answer within ${timeoutMs / 1_000} s`,
    "check the connection to the daemon, the daemon's log, and whether the machine is overloaded",
  )

export const createSocketTransport = (socketPath: string): DaemonTransport => ({
  open: ({ route: { method }, path, headers, body }, signal) =>
    new Promise((resolve, reject) => {
      const createConnection = (): Socket => connect({ path: socketPath })
      const request = httpRequest({ createConnection, method, path, headers, signal }, resolve)
      request.once('error', (error: NodeJS.ErrnoException) => reject(unreachableError(socketPath, error)))
      request.end(body)
    }),
})

async function readBody(response: IncomingMessage): Promise<string> {
  const bytes = await readLimited(response, RESPONSE_BYTES_MAX).catch((error: unknown) => {
    throw connectionLostError(error)
  })
  if (bytes === null) throw invalidResponseError('it is too long')
  return bytes.toString('utf8')
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (error) {
    throw invalidResponseError('it is not JSON', error)
  }
}

function parseResponse<T>(value: unknown, schema: z.ZodType<T>): T {
  // A command parses few responses, so compiling the schema would cost more than it saves.
  const result = schema.safeParse(value, { jitless: true })
  if (result.success) return result.data

  const [issue] = result.error.issues
  throw invalidResponseError(
    issue === undefined ? 'it does not have the expected form' : `${issue.path.join('.')}: ${issue.message}`,
  )
}

const invalidResponseError = (reason: string, cause?: unknown): DaemonApiError =>
  new DaemonApiError(
    'MUSTER_E_API_ANSWER',
    `cannot parse the daemon's response: ${reason}`,
    'the CLI and the daemon may have different versions: restart the daemon so that it runs the installed version',
    { cause },
  )

function refusalError(value: unknown): DaemonApiError {
  const { error } = parseResponse(value, errorSchema)
  return new DaemonApiError(error.code, error.message, error.hint)
}

function unreachableError(socketPath: string, error: NodeJS.ErrnoException): Error {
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
