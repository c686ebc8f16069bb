/**
 * Declares calls between members. The caller and the handler share one declaration, which gives both their types.
 * Use a PeerCall, unless the call must keep working while other calls, such as log streams, exhaust the shared limits.
 */

import type * as z from 'zod'
import type { NodeId } from '../../../core/base/ids.ts'
import type { RequestType } from './exchange.ts'

/** A call on the shared protocol (protocol.ts). The response is a sequence of JSON items. */
export interface PeerCall<Request, Item> {
  /** The name of the call on the wire. */
  readonly about: string
  readonly request: z.ZodType<Request>
  readonly item: z.ZodType<Item>
  /** A caller that collects the response drops the items beyond this number. The default is 1. */
  readonly itemsMax?: number
  /** How long a caller that collects the response waits for all of it. The default is 8 seconds. */
  readonly timeoutMs?: number
  /** Daemons make this call periodically, so it is not logged. */
  readonly isRoutine?: true
  /** Only servers may call, because the network token alone is enough to become an agent. */
  readonly isForServers?: true
}

/** A call with a single response, and with its own libp2p protocol, stream limit and rate limit. */
export interface DedicatedCall<Request, Response> extends RequestType<Request, Response> {
  readonly isForServers?: true
  /** The limit for each calling member. */
  readonly rate?: { readonly perSecond: number; readonly burst: number }
  /** Makes the call long-running: the handler's side sends keepalives, and each one restarts the caller's timeout. */
  readonly keepaliveMs?: number
}

export const peerCall = <Request, Item>(call: PeerCall<Request, Item>): PeerCall<Request, Item> => call

/** The signal aborts when the caller stops waiting. */
type Run<Request, Result> = (request: Request, signal: AbortSignal, from: NodeId) => Result
type Items<Item> = AsyncIterable<Item> | Iterable<Item> | Promise<Iterable<Item>>

export type SharedHandler = PeerCall<unknown, unknown> & { readonly run: Run<never, Items<unknown>> }
export type DedicatedHandler = DedicatedCall<unknown, unknown> & { readonly run: Run<never, unknown> }
export type PeerCallHandler = SharedHandler | DedicatedHandler

export const handleCall = <Request, Item>(
  call: PeerCall<Request, Item>,
  run: Run<Request, Items<NoInfer<Item>>>,
): PeerCallHandler => ({ ...call, run })

export const handleDedicated = <Request, Response>(
  call: DedicatedCall<Request, Response>,
  run: Run<Request, NoInfer<Response> | Promise<NoInfer<Response>>>,
): PeerCallHandler => ({ ...call, run })
