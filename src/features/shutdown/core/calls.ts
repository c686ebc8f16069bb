/**
 * Decides how a server passes the shutdown order to another member. The first call only asks for the member's boot ID
 * and uptime. Later calls carry the order, bound to that boot and with its deadline converted to that uptime.
 */
import type { NodeId } from '../../../core/base/ids.ts'
import { isServer, type Plan } from '../../../core/plan/plan.ts'
import type { ShutdownOrder, ShutdownRecord } from '../../../core/shutdown/order.ts'
import type { ShutdownPeer, ShutdownReport } from './stages.ts'

/** A server calls each member at this interval. Release 15 accepts only one call per second. */
export const CALL_AGAIN_MS = 1_500
export const CALL_ANSWER_MS = 4_000

/** Only a server in the receiver's plan may power it off, because anyone with the token can be an agent (rule 9). */
export const mayOrder = (plan: Plan | null, from: NodeId): boolean => plan !== null && isServer(plan, from)

/** What a server knows of one other member. */
export interface Callee extends Pick<ShutdownPeer, 'answer' | 'said'> {
  /** The member's uptime offset. Latency makes `aheadMs` too small, so forwarding never extends the deadline. */
  readonly clock: { readonly boot: string; readonly aheadMs: number } | null
}

export const UNCALLED: Callee = { answer: 'awaited', said: null, clock: null }

export function orderFor({ clock }: Callee, record: ShutdownRecord): ShutdownOrder | null {
  const { phase, expected, failure, ...order } = record
  return clock && { ...order, boot: clock.boot, until: order.until + clock.aheadMs }
}

/** @param report the member's response, or null if the call failed */
export function afterCall(
  callee: Callee,
  report: ShutdownReport | null,
  now: number,
): { readonly callee: Callee; readonly againMs: number } {
  if (report === null) return { callee: { ...callee, answer: 'none' }, againMs: CALL_AGAIN_MS }
  const clock = { boot: report.boot, aheadMs: report.now - now }
  // The member has not received an order for this boot yet, so call again at once.
  if (callee.clock?.boot !== report.boot) return { callee: { ...callee, clock }, againMs: 0 }
  return { callee: { answer: 'given', said: report, clock }, againMs: CALL_AGAIN_MS }
}

/** Treats an order from a server as that server's response, because it may power off before it is called back. */
export const afterOrderFrom = (server: Callee, { stage }: ShutdownOrder): Callee => ({
  ...server,
  answer: 'given',
  said: { stage, isServing: server.said?.isServing ?? true, stays: null },
})

/** @param record this machine's shutdown record, after the order was accepted or refused */
export function answerToCall(
  record: ShutdownRecord | null,
  order: ShutdownOrder | null,
  isFromServer: boolean,
): Pick<ShutdownReport, 'stage' | 'stays'> {
  if (record?.phase === 'going') return { stage: record.stage, stays: null }
  const why = isFromServer
    ? (record?.failure ?? 'the shutdown request had expired when it arrived')
    : 'it does not know the requesting server'
  return { stage: null, stays: order === null ? null : why }
}
