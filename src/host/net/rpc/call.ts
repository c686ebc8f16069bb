/**
 * Declares RPCs between members. The caller and the handler take their types from the same declaration. Most RPCs are a
 * PeerCall, and share one set of stream and rate limits. Use a DedicatedCall for an RPC that must keep working when
 * other RPCs, such as log streams, exhaust those limits.
 */

import type * as z from 'zod'
import type { NodeId } from '../../../core/base/ids.ts'
import type { RequestType } from './exchange.ts'

/** An RPC on the libp2p protocol that most peer RPCs share (protocol.ts). The response is a sequence of JSON items. */
export interface PeerCall<Request, Item> {
  /** The name of the RPC, which is sent in each request to select the handler. */
  readonly about: string
  readonly request: z.ZodType<Request>
  readonly item: z.ZodType<Item>
  /** The maximum number of response items that `itemsFrom` returns. Further items are dropped. The default is 1. */
  readonly itemsMax?: number
  /** How long `itemsFrom` waits for the complete response. The default is 8 seconds. */
  readonly timeoutMs?: number
  /** Disables logging of each request. Set it for RPCs that daemons send periodically, which would flood the log. */
  readonly isRoutine?: true
  /** Only servers may make this call. Agents are less trusted, because anyone with the network token can become one. */
  readonly isForServers?: true
}

/** A peer RPC with a single response, and with its own libp2p protocol, stream limit and rate limit. */
export interface DedicatedCall<Request, Response> extends RequestType<Request, Response> {
  readonly isForServers?: true
  /** The request rate limit for each calling member. */
  readonly rate?: { readonly perSecond: number; readonly burst: number }
  /** Makes the call long-running: the handler's side sends keepalives, and each one restarts the caller's timeout. */
  readonly keepaliveMs?: number
}

export const peerCall = <Request, Item>(call: PeerCall<Request, Item>): PeerCall<Request, Item> => call

/** An RPC handler. `signal` aborts when the caller stops waiting for the response. */
type HandlerFunction<Request, Result> = (request: Request, signal: AbortSignal, from: NodeId) => Result
type Items<Item> = AsyncIterable<Item> | Iterable<Item> | Promise<Iterable<Item>>

export type SharedHandler = PeerCall<unknown, unknown> & {
  readonly run: HandlerFunction<never, Items<unknown>>
}
export type DedicatedHandler = DedicatedCall<unknown, unknown> & {
  readonly run: HandlerFunction<never, unknown>
}
export type PeerCallHandler = SharedHandler | DedicatedHandler

export const handleCall = <Request, Item>(
  call: PeerCall<Request, Item>,
  run: HandlerFunction<Request, Items<NoInfer<Item>>>,
): PeerCallHandler => ({ ...call, run })

export const handleDedicated = <Request, Response>(
  call: DedicatedCall<Request, Response>,
  run: HandlerFunction<Request, NoInfer<Response> | Promise<NoInfer<Response>>>,
): PeerCallHandler => ({ ...call, run })
