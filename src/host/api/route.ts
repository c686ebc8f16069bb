/**
 * Declares API routes. Each route in a route table becomes a client method, and needs a handler in the daemon. A
 * response with `ok: false` has status 409. Every other failure is {error: {code, message, hint}}.
 */
import * as z from 'zod'
import type { DeepReadonly } from '../../core/base/inferred.ts'
import type { PermissionName } from './remote-access.ts'

interface RouteDetails {
  /** The schema of a POST's body or a GET's query. A POST without this schema accepts only `{}`. */
  readonly request?: z.ZodType
  /** The route takes a binary POST body, given as the request's `body` field. Other fields go in the query string. */
  readonly takesBytes?: true
  /** The response schema. The handler returns the schema's input type, and the client returns its output type. */
  readonly answer?: z.ZodType
  /** The schema of each line of a streamed NDJSON response. If the stream fails, its last line is `{error}`. */
  readonly lines?: z.ZodType
  /** The stream runs until the daemon exits, so the client does not treat a closed connection as an error. */
  readonly isEndless?: true
  /** The route upgrades its HTTP connection to a raw TCP tunnel. Its handler and its client method return a socket. */
  readonly isTunnel?: true
  /** How long the client waits for a response that is not streamed. */
  readonly timeoutMs?: number
  /** Overrides the default size limit of the request body. */
  readonly bytesMax?: number
  /** The response contains secrets, and is sent with `Cache-Control: no-store`. */
  readonly isSecret?: true
  /** A remote client must send this request to a server node, because agent nodes cannot handle it. */
  readonly needsServer?: true
  /** The request creates state on one member, such as a partial upload, so later POSTs must go to that member. */
  readonly isFirstStep?: true
}

export interface Route extends RouteDetails {
  readonly method: 'GET' | 'POST'
  readonly path: string
  readonly permission: PermissionName
  readonly timeoutMs: number
}

/** The default GET timeout. GETs are served from memory, so a healthy daemon responds much sooner. */
const GET_TIMEOUT_MS = 10_000
/** The default POST timeout. It is long enough for a reset, which first has to stop the datastore. */
export const COMMAND_TIMEOUT_MS = 120_000
/** The timeout for image transfers, which can move gigabytes over a slow connection. */
export const IMAGE_TRANSFER_TIMEOUT_MS = 4 * 3_600_000

const routeBuilder =
  (method: Route['method'], timeoutMs: number) =>
  <Details extends RouteDetails>(path: string, permission: PermissionName, details: Details) => ({
    method,
    path,
    permission,
    timeoutMs,
    ...details,
  })

export const get = routeBuilder('GET', GET_TIMEOUT_MS)
export const post = routeBuilder('POST', COMMAND_TIMEOUT_MS)

export const boundedText = (maxLength: number) => z.string().min(1).max(maxLength)
export const queryFlag = z.literal('1').optional().catch(undefined)

export type RouteTable = Readonly<Record<string, Route>>

/** Infers the TypeScript type of a route's request or response schema. It is `never` if there is no such schema. */
export type RouteSchemaType<R, Part extends keyof Route, Side extends 'input' | 'output'> =
  R extends Record<Part, infer Schema extends z.ZodType>
    ? Side extends 'input'
      ? DeepReadonly<z.input<Schema>>
      : z.output<Schema>
    : never

export const errorSchema = z.object({
  error: z.object({ code: z.string(), message: z.string(), hint: z.string() }),
})
export type ErrorDocument = z.infer<typeof errorSchema>
