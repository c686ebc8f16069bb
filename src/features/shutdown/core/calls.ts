/**
 * Decides how a server sends a shutdown request to another member. The first call only asks for the member's boot ID
 * and uptime. Later calls carry the request, which is valid only for that boot and has its deadline as a member uptime.
 */
import type { NodeId } from '../../../core/base/ids.ts'
import { isServer, type Plan } from '../../../core/plan/plan.ts'
import type { ShutdownOrder, ShutdownRecord } from '../../../core/shutdown/order.ts'
import type { ShutdownPeer, ShutdownReport } from './stages.ts'

/** How often a server calls each member during a shutdown. Older releases accept only one call per second. */
export const CALL_AGAIN_MS = 1_500
export const CALL_ANSWER_MS = 4_000

/**
 * Whether the sender may power off this machine. Only servers may, because anyone with the token
 * can be an agent (rule 9).
 */
export const mayOrder = (plan: Plan | null, from: NodeId): boolean => plan !== null && isServer(plan, from)

/** What a server has learned about another member from its shutdown calls. */
export interface Callee extends Pick<ShutdownPeer, 'answer' | 'said'> {
  /**
   * The member's boot ID, and how far its uptime is ahead of this server's. Network latency can only lower `aheadMs`,
   * so a deadline that is converted to the member's uptime is never too late.
   */
  readonly clock: { readonly boot: string; readonly aheadMs: number } | null
}

export const UNCALLED: Callee = { answer: 'awaited', said: null, clock: null }

export function orderFor({ clock }: Callee, record: ShutdownRecord): ShutdownOrder | null {
  const { phase, expected, failure, ...order } = record
  return clock && { ...order, boot: clock.boot, until: order.until + clock.aheadMs }
}

/**
 * Updates a member's state after a shutdown call.
 * @param report the member's response, or null if the call failed
 */
export function afterCall(
  callee: Callee,
  report: ShutdownReport | null,
  now: number,
): { readonly callee: Callee; readonly againMs: number } {
  if (report === null) return { callee: { ...callee, answer: 'none' }, againMs: CALL_AGAIN_MS }
  const clock = { boot: report.boot, aheadMs: report.now - now }
  // The member's boot ID is new, so it has no valid shutdown request yet. Call again at once to send the request.
  if (callee.clock?.boot !== report.boot) return { callee: { ...callee, clock }, againMs: 0 }
  return { callee: { answer: 'given', said: report, clock }, againMs: CALL_AGAIN_MS }
}

/**
 * Records a server's progress from its own shutdown request, because that server may power off before it can be polled.
 */
export const afterOrderFrom = (server: Callee, { stage }: ShutdownOrder): Callee => ({
  ...server,
  answer: 'given',
  said: { stage, isServing: server.said?.isServing ?? true, stays: null },
})

/**
 * Builds the response to a shutdown call.
 * @param record this machine's shutdown state after handling the request
 */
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
