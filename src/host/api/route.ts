/**
 * Declares API routes. A table of routes gives the client a method for each name, and requires a handler for each.
 * A response with `ok: false` has status 409. Every other failure is {error: {code, message, hint}}.
 */
import * as z from 'zod'
import type { DeepReadonly } from '../../core/base/inferred.ts'
import type { PermissionName } from './remote-access.ts'

interface RouteDetails {
  /** The body of a POST, or the query of a GET. Without it, a POST takes {}. */
  readonly request?: z.ZodType
  /** The body of this POST is bytes, which handler and client call `body`. `request` is then its query. */
  readonly takesBytes?: true
  /** The handler gives the input of this schema, and the client its output. */
  readonly answer?: z.ZodType
  /** In place of `answer`: one JSON document per line. A last line {error} tells why they stop early. */
  readonly lines?: z.ZodType
  /** The lines end only with the daemon, so a broken connection is no error. */
  readonly isEndless?: true
  /** How long the client waits for `answer`. */
  readonly timeoutMs?: number
  /** The limit for a body that may be larger than usual. */
  readonly bytesMax?: number
  /** No cache may keep the answer. */
  readonly isSecret?: true
  /** A client elsewhere must ask a server. */
  readonly needsServer?: true
  /** Later requests must go to the same member: it has opened a backup, drafted an era, or begun an upload. */
  readonly isFirstStep?: true
}

export interface Route extends RouteDetails {
  readonly method: 'GET' | 'POST'
  readonly path: string
  readonly may: PermissionName
  readonly timeoutMs: number
}

/** A GET is answered from memory: a slower daemon is in trouble. */
const ANSWER_MS = 10_000
/** A reset stops the datastore first. */
export const COMMAND_MS = 120_000
/** For gigabytes on a slow line. */
export const IMAGE_MS = 4 * 3_600_000

const row =
  (method: Route['method'], timeoutMs: number) =>
  <Details extends RouteDetails>(path: string, may: PermissionName, details: Details) => ({
    method,
    path,
    may,
    timeoutMs,
    ...details,
  })
export const get = row('GET', ANSWER_MS)
export const post = row('POST', COMMAND_MS)

export const boundedText = (max: number) => z.string().min(1).max(max)
export const queryFlag = z.literal('1').optional().catch(undefined)

export type RouteTable = Readonly<Record<string, Route>>

/** The input or output type of one of a route's schemas, or `never` if the route lacks that schema. */
export type PartOf<R, Part extends keyof Route, Side extends 'input' | 'output'> =
  R extends Record<Part, infer Schema extends z.ZodType>
    ? Side extends 'input'
      ? DeepReadonly<z.input<Schema>>
      : z.output<Schema>
    : never
