/**
 * Decides how a server sends a shutdown request to another member. The server first asks for the member's boot ID and
 * uptime. It then sends the request with that boot ID and with a deadline on the member's uptime clock, so that a
 * delayed request cannot power off a machine that has since rebooted.
 */
import type { NodeId } from '../../../core/base/ids.ts'
import { isServer, type Plan } from '../../../core/plan/plan.ts'
import type { ShutdownRecord, ShutdownRequestMessage } from '../../../core/shutdown/request.ts'
import type { ShutdownPeer, ShutdownReport } from './stages.ts'

/** How often a server calls each member during a shutdown. */
export const SHUTDOWN_CALL_INTERVAL_MS = 1_500
export const SHUTDOWN_CALL_TIMEOUT_MS = 4_000

/**
 * Whether the sender may power off this machine. Only servers may, because anyone with the token can be an agent
 * (rule 9 of docs/protocol.md).
 */
export const mayRequestShutdown = (plan: Plan | null, from: NodeId): boolean =>
  plan !== null && isServer(plan, from)

/** What a server has learned about another member from its shutdown calls. */
export interface Callee extends Pick<ShutdownPeer, 'answer' | 'reported'> {
  /**
   * The member's boot ID, and its uptime minus this server's uptime (`aheadMs`). The offset converts deadlines to the
   * member's clock. Network latency makes the measured offset too small, so a converted deadline errs on the early
   * side.
   */
  readonly clock: { readonly boot: string; readonly aheadMs: number } | null
}

export const NOT_YET_CALLED: Callee = { answer: 'awaited', reported: null, clock: null }

/**
 * Builds the request for a member. Returns null until its boot ID and uptime are known, so that the call only polls.
 */
export function toShutdownRequest({ clock }: Callee, record: ShutdownRecord): ShutdownRequestMessage | null {
  const { phase, expected, failure, ...request } = record
  return clock && { ...request, boot: clock.boot, until: request.until + clock.aheadMs }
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
  if (report === null) return { callee: { ...callee, answer: 'none' }, againMs: SHUTDOWN_CALL_INTERVAL_MS }
  const clock = { boot: report.boot, aheadMs: report.now - now }
  // A shutdown request must name the member's current boot ID. If this server has only just learned that ID, call the
  // member again immediately to send a valid request.
  if (callee.clock?.boot !== report.boot) return { callee: { ...callee, clock }, againMs: 0 }
  return { callee: { answer: 'given', reported: report, clock }, againMs: SHUTDOWN_CALL_INTERVAL_MS }
}

/**
 * Records another server's shutdown stage when a shutdown request arrives from that server. Waiting for the next poll
 * could be too late, because the server may have powered off by then.
 */
export const afterRequestFrom = (server: Callee, { stage }: ShutdownRequestMessage): Callee => ({
  ...server,
  answer: 'given',
  reported: { stage, isServing: server.reported?.isServing ?? true, stays: null },
})

/**
 * Builds the response to a shutdown call.
 * @param record this machine's shutdown state after handling the request
 */
export function answerToCall(
  record: ShutdownRecord | null,
  request: ShutdownRequestMessage | null,
  isFromServer: boolean,
): Pick<ShutdownReport, 'stage' | 'stays'> {
  if (record?.phase === 'going') return { stage: record.stage, stays: null }
  const reason = isFromServer
    ? (record?.failure ?? 'the shutdown request had expired when it arrived')
    : 'it does not know the requesting server'
  return { stage: null, stays: request === null ? null : reason }
}
