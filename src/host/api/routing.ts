/** Connects routes to their handlers, validates requests, and formats responses and errors. */

import { Socket } from 'node:net'
import { Readable } from 'node:stream'
import { TLSSocket } from 'node:tls'
import type { HttpBindings } from '@hono/node-server'
import { RESPONSE_ALREADY_SENT } from '@hono/node-server/utils/response'
import { type Context, Hono, type MiddlewareHandler } from 'hono'
import { bodyLimit } from 'hono/body-limit'
import { pipe } from 'it-pipe'
import * as z from 'zod'
import type { NodeId } from '../../core/base/ids.ts'
import { PeerCallError } from '../net/rpc/protocol.ts'
import { peerIdFromKey } from '../state/identity/peer-id.ts'
import { isMissingSignature, type RemoteCaller, UNSIGNED_COMMAND } from './remote-access.ts'
import type { ErrorDocument, Route, RouteSchemaType, RouteTable } from './route.ts'
import { acceptTunnel, isTunnelRequest } from './tunnel.ts'

interface Env {
  readonly Bindings: HttpBindings
}
export type Routes = Hono<Env>
type RequestContext = Context<Env>
export type RouteMiddleware = MiddlewareHandler<Env>

/** What a route handler returns: a response value, an NDJSON stream, a socket to tunnel to, or a raw Response. */
type Reply<R> =
  | RouteSchemaType<R, 'answer', 'input'>
  | ([RouteSchemaType<R, 'lines', 'input'>] extends [never] ? never : Readable)
  | (R extends { isTunnel: true } ? Socket : never)
  | Response

/** An authenticated client of the remote API: the ID of its public key, and its access role. */
export interface RemoteClient {
  readonly id: NodeId
  readonly role: RemoteCaller
}

/** `signal` aborts when the client disconnects. `isLocal` is true if the request came through the Unix socket. */
type Handler<Request, Result> = (
  request: Request,
  signal: AbortSignal,
  isLocal: boolean,
  client: RemoteClient | null,
) => Result | Promise<Result>

export type Handlers<Table> = {
  readonly [Name in keyof Table]: Handler<
    RouteSchemaType<Table[Name], 'request', 'output'>,
    Reply<Table[Name]>
  >
}

export interface BoundRoute extends Route {
  readonly handle: Handler<never, unknown>
}

/** Pairs each route of a table with the handler of the same name. */
export const bindRoutes = <Table extends RouteTable>(
  table: Table,
  handlers: NoInfer<Handlers<Table>>,
): BoundRoute[] =>
  Object.entries(table).map(([name, route]) => ({
    ...route,
    handle: (...request) => handlers[name as keyof Table](...request),
  }))

const BODY_BYTES_MAX = 64 * 1024
const emptyBodySchema = z.strictObject({})
const NO_STORE_HEADERS = { 'cache-control': 'no-store' }

export function createRouter(
  onFailure: ((error: unknown) => void) | undefined,
  ...guards: readonly RouteMiddleware[]
): Routes {
  const routes: Routes = new Hono()
  for (const guard of guards) routes.use(guard)

  routes.notFound(() => errorResponse(404, NOT_FOUND))
  routes.onError((error) => {
    if (error instanceof PeerCallError) return errorResponse(503, error)
    onFailure?.(error)
    return errorResponse(500, INTERNAL_ERROR)
  })
  return routes
}

/** @param caller the remote client's role, or null for the local Unix socket */
export function serveRoute(routes: Routes, route: BoundRoute, caller: RemoteCaller | null = null): void {
  const { method, path, bytesMax = BODY_BYTES_MAX } = route
  const isPost = method === 'POST'
  const schema = route.request ?? (isPost ? emptyBodySchema : z.unknown())
  if (isPost) {
    routes.post(
      path,
      bodyLimit({ maxSize: bytesMax, onError: () => errorResponse(413, tooLargeError(bytesMax)) }),
    )
  }

  routes.on(method, path, async (context) => {
    const request = schema.safeParse(await readRequestInput(context, route))
    if (!request.success) {
      return errorResponse(400, (isPost ? invalidBodyError : invalidQueryError)(request.error))
    }
    if (caller !== null && isMissingSignature(caller, route, request.data)) {
      return errorResponse(403, UNSIGNED_COMMAND)
    }
    if (route.isTunnel && !isTunnelRequest(context.env.incoming)) {
      return errorResponse(426, UPGRADE_REQUIRED_ERROR)
    }

    // The third argument is `isLocal`.
    const reply = (await route.handle(
      request.data as never,
      context.req.raw.signal,
      caller === null,
      caller && identifyRemoteClient(context.env, caller),
    )) as object

    if (reply instanceof Response) return reply
    if (reply instanceof Socket) {
      acceptTunnel(context.env.incoming.socket, reply)
      return RESPONSE_ALREADY_SENT
    }
    if (reply instanceof Readable) return ndjsonResponse(context, reply)
    return json(reply, 'ok' in reply && !reply.ok ? 409 : 200, route.isSecret ? NO_STORE_HEADERS : {})
  })
}

function identifyRemoteClient(env: HttpBindings | undefined, role: RemoteCaller): RemoteClient | null {
  const socket = env?.incoming.socket
  const key = socket instanceof TLSSocket ? socket.getPeerX509Certificate()?.publicKey : undefined
  const id = key && peerIdFromKey(key)
  return id ? { id, role } : null
}

async function readRequestInput({ req }: RequestContext, { method, takesBytes }: Route): Promise<unknown> {
  if (takesBytes) return { ...req.query(), body: new Uint8Array(await req.arrayBuffer()) }
  return method === 'POST' ? parseJsonBody(await req.text()) : req.query()
}

export const json = (
  value: unknown,
  status = 200,
  headers: Readonly<Record<string, string>> = {},
): Response => Response.json(value, { status, headers })

export const errorResponse = (status: number, { code, message, hint }: ErrorDocument['error']): Response =>
  json({ error: { code, message, hint } } satisfies ErrorDocument, status)

/** Wraps a stream in an NDJSON response. The stream is destroyed when the client disconnects. */
function ndjsonResponse({ req }: RequestContext, stream: Readable): Response {
  // The response to a HEAD request has no body, so nothing else would close the stream.
  if (req.method === 'HEAD') stream.destroy()
  return new Response(req.method === 'HEAD' ? null : (Readable.toWeb(stream) as ReadableStream), {
    headers: { 'content-type': 'application/x-ndjson', ...NO_STORE_HEADERS },
  })
}

function parseJsonBody(text: string): unknown {
  if (text.trim() === '') return {}
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

type Refusal = ErrorDocument['error']

const tooLargeError = (bytesMax: number): Refusal => ({
  code: 'MUSTER_E_API_TOO_LARGE',
  message: `the request is larger than ${bytesMax} bytes, the limit of this API endpoint`,
  hint: `reduce the request body to at most ${bytesMax} bytes`,
})

function invalidBodyError({ issues: [issue] }: z.ZodError): Refusal {
  const detail =
    issue === undefined || issue.path.length === 0 ? '' : ` (${issue.path.join('.')}: ${issue.message})`
  return {
    code: 'MUSTER_E_API_BODY',
    message: `the request is not the JSON that this command expects${detail}`,
    hint: 'send the command’s arguments as a JSON object, or {} if the command has none',
  }
}

const invalidQueryError = ({ issues: [issue] }: z.ZodError): Refusal => ({
  code: 'MUSTER_E_API_QUERY',
  message: `the query is not valid: ${issue?.path.join('.')} ${issue?.message}`,
  hint: 'correct the URL’s query parameters: node=NAME selects a machine, and log requests also accept age=MS, lines=NUMBER and of=SOURCE (muster, program or all)',
})

export const NOT_FOUND: Refusal = {
  code: 'MUSTER_E_API_NOT_FOUND',
  message: 'this daemon has no such endpoint',
  hint: 'the CLI and the daemon may have different versions: compare `muster version` with the version in `muster status`',
}
const UPGRADE_REQUIRED_ERROR: Refusal = {
  code: 'MUSTER_E_API_UPGRADE',
  message: 'this endpoint is a tunnel, which needs an HTTP upgrade on the remote API',
  hint: 'use `muster forward` or `muster kubectl`',
}
const INTERNAL_ERROR: Refusal = {
  code: 'MUSTER_E_API_INTERNAL',
  message: 'the daemon failed to answer',
  hint: 'run `muster logs` to see the cause',
}

/**
 * Streams items as JSON lines. If the RPC to another member fails, the response has status 409, or ends with an error
 * line if streaming has already begun.
 */
export async function jsonLines(
  items: AsyncIterable<unknown> | Promise<AsyncIterable<unknown>>,
): Promise<Readable | Response> {
  try {
    return pipe(await items, encodeJsonLines, Readable.from)
  } catch (error) {
    if (error instanceof PeerCallError) return errorResponse(409, error)
    throw error
  }
}

async function* encodeJsonLines(items: AsyncIterable<unknown>): AsyncGenerator<Buffer> {
  try {
    for await (const item of items) yield Buffer.from(`${JSON.stringify(item)}\n`)
  } catch (error) {
    if (!(error instanceof PeerCallError)) throw error
    const { code, message, hint } = error
    yield Buffer.from(`${JSON.stringify({ error: { code, message, hint } } satisfies ErrorDocument)}\n`)
  }
}
