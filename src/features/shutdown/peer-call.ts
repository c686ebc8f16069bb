/** Declares the peer RPC that sends a shutdown request to another member, and returns that member's progress. */
import * as z from 'zod'
import type { NodeId } from '../../core/base/ids.ts'
import { type ShutdownRequestMessage, shutdownRequestMessageSchema } from '../../core/shutdown/request.ts'
import { jsonCodec } from '../../host/net/p2p/streams/typed-stream.ts'
import type { DedicatedCall, PeerCallHandler } from '../../host/net/rpc/call.ts'
import { handleDedicated } from '../../host/net/rpc/call.ts'
import type { PeerClient } from '../../host/net/rpc/peers.ts'
import { SHUTDOWN_CALL_TIMEOUT_MS } from './core/calls.ts'
import { type ShutdownReport, shutdownReportSchema } from './core/stages.ts'
import type { ShutdownMachine } from './machine.ts'

/** `order` is the shutdown request, or null if the caller only polls the member's progress. */
const requestSchema = z.object({ order: shutdownRequestMessageSchema.nullable() })
type Request = { readonly order: ShutdownRequestMessage | null }

const SHUTDOWN_CALL: DedicatedCall<Request, ShutdownReport> = {
  protocol: '/muster/shutdown/1',
  codec: jsonCodec({ frameBytesMax: 16 * 1024 }),
  request: requestSchema,
  response: shutdownReportSchema,
  streamsMax: 8,
  timeoutMs: SHUTDOWN_CALL_TIMEOUT_MS,
  // Allow bursts, because a server resends its request on every change, which is about ten times in a quick shutdown.
  rate: { perSecond: 5, burst: 50 },
}

export const shutdownHandlers = (
  answer: (order: ShutdownRequestMessage | null, from: NodeId) => ShutdownReport,
): PeerCallHandler[] => [handleDedicated(SHUTDOWN_CALL, ({ order }, _, from) => answer(order, from))]

export const shutdownCaller =
  ({ send }: PeerClient): ShutdownMachine['call'] =>
  (id, order, callerSignal) => {
    const signal = AbortSignal.any([callerSignal, AbortSignal.timeout(SHUTDOWN_CALL_TIMEOUT_MS)])
    return send(id, SHUTDOWN_CALL, { order }, signal).catch(() => null)
  }
