/**
 * How the order gets from a server to another member. The first call only asks for the member's boot and uptime, and
 * each later one carries the order in those terms.
 */
import type { NodeId } from '../../../core/base/ids.ts'
import { isServer, type Plan } from '../../../core/plan/plan.ts'
import type { ShutdownOrder, ShutdownRecord } from '../../../core/shutdown/order.ts'
import type { ShutdownPeer, ShutdownReport } from './stages.ts'

/** A server calls each member this often. Release 15 answers only one question a second. */
export const CALL_AGAIN_MS = 1_500
export const CALL_ANSWER_MS = 4_000

/** Only a server of the receiver's own plan may power it off or erase it: the token alone makes an agent (rule 9). */
export const mayOrder = (plan: Plan | null, from: NodeId): boolean => plan !== null && isServer(plan, from)

/** What a server knows of one other member. */
export interface Callee extends Pick<ShutdownPeer, 'answer' | 'said'> {
  /** `aheadMs` is too small by the answer's way, so passing an order on never extends it. */
  readonly clock: { readonly boot: string; readonly aheadMs: number } | null
}

export const UNCALLED: Callee = { answer: 'awaited', said: null, clock: null }

export function orderFor({ clock }: Callee, record: ShutdownRecord): ShutdownOrder | null {
  const { phase, expected, failure, ...order } = record
  return clock && { ...order, boot: clock.boot, until: order.until + clock.aheadMs }
}

/** @param report null if no answer came */
export function afterCall(
  callee: Callee,
  report: ShutdownReport | null,
  now: number,
): { readonly callee: Callee; readonly againMs: number } {
  if (report === null) return { callee: { ...callee, answer: 'none' }, againMs: CALL_AGAIN_MS }
  const clock = { boot: report.boot, aheadMs: report.now - now }
  // That boot has not had the order yet, so its answer says nothing about it.
  if (callee.clock?.boot !== report.boot) return { callee: { ...callee, clock }, againMs: 0 }
  return { callee: { answer: 'given', said: report, clock }, againMs: CALL_AGAIN_MS }
}

/** A server's order counts as its answer, because it may be off before it is called back. */
export const afterOrderFrom = (server: Callee, { stage }: ShutdownOrder): Callee => ({
  ...server,
  answer: 'given',
  said: { stage, isServing: server.said?.isServing ?? true, stays: null },
})

/** @param record after the order was taken, if it was */
export function answerToCall(
  record: ShutdownRecord | null,
  order: ShutdownOrder | null,
  isFromServer: boolean,
): Pick<ShutdownReport, 'stage' | 'stays'> {
  if (record?.phase === 'going') return { stage: record.stage, stays: null }
  const why = isFromServer ? (record?.failure ?? 'the order is over for it') : 'it does not know that server'
  return { stage: null, stays: order === null ? null : why }
}
