/**
 * Serving checks show that a machine can run and expose pods (rule 17 of docs/protocol.md). In a machine's rollout step
 * the host layer runs them twice: before the change, which gives the baseline, and after it. rollouts/serving-order.ts
 * decides when, and verdict.ts compares the results.
 */
import * as z from 'zod'
import type { NodeState } from '../state.ts'

export interface ServingOrder {
  /** The ID of the upgrade, settings change or command before and after which the machine's pod checks run. */
  readonly change: string
  readonly phase: 'before' | 'after'
  /**
   * True for an OS upgrade, which must wait until the results of the pre-upgrade health checks are saved to disk. Other
   * updates proceed even if saving fails, so that a full disk cannot block a repair.
   */
  readonly isTrial: boolean
  /** The revision of the Kubernetes settings that the pod checks test. Results for other revisions are ignored. */
  readonly revision: number
  /**
   * The time limit for the health checks that run before a machine is changed. The change then proceeds anyway, because
   * it may be the repair for a broken machine.
   */
  readonly baselineMs: number
  /** How long the machine has to pass its health checks after an upgrade or other change. */
  readonly deadlineMs: number
}

export interface ServingResult {
  /** The first failed check with its cause, or null if the machine has passed. */
  readonly failure: string | null
  readonly isOverdue: boolean
  /** The health checks that were skipped or gave no result, with their reasons. Null if there are none. */
  readonly skipped: string | null
}

export type ServingEvent =
  | { readonly kind: 'serving.baseline'; readonly change: string }
  | { readonly kind: 'serving.result'; readonly order: ServingOrder; readonly result: ServingResult }
  /**
   * The result of periodically probing the Ingress on this server. `failure` is the error, or null if there is none.
   */
  | { readonly kind: 'serving.entry-point'; readonly failure: string | null }

export interface ServingState {
  readonly isEnabled: boolean
  order: ServingOrder | null
  /** The ID of the upgrade or other change for which this machine has finished its pre-change checks. */
  baseline: string | null
  /** The latest result of checking that this machine can run and expose pods. */
  result: ServingResult | null
  entryPointFailure: string | null
}

export const startServing = (isEnabled: boolean): ServingState => ({
  isEnabled,
  order: null,
  baseline: null,
  result: null,
  entryPointFailure: null,
})

export const isSameOrder = (a: ServingOrder | null, b: ServingOrder | null): boolean =>
  a?.change === b?.change && a?.phase === b?.phase && a?.revision === b?.revision

export function takeServingEvent({ serving }: NodeState, event: ServingEvent): void {
  if (event.kind === 'serving.baseline') serving.baseline = event.change
  else if (event.kind === 'serving.entry-point') serving.entryPointFailure = event.failure
  else if (isSameOrder(event.order, serving.order)) serving.result = event.result
}

/**
 * Whether the health checks that run before an upgrade or other change are still in progress. Until they finish, the
 * machine must not be drained or changed.
 */
export const awaitsBaseline = ({ serving: { order, baseline } }: NodeState): boolean =>
  order?.phase === 'before' && baseline !== order.change

const TEXT_MAX = 340

/**
 * Returns why the machine has not yet passed its pod checks after a change. Null if it has, or if nothing was changed.
 */
export function servingFailure({ serving: { order, result } }: NodeState): string | null {
  if (order?.phase !== 'after') return null
  return result === null
    ? 'the serving checks have not finished'
    : (result.failure?.slice(0, TEXT_MAX) ?? null)
}

export const overdueServingFailure = (state: NodeState): string | null =>
  state.serving.result?.isOverdue === true ? servingFailure(state) : null

/** The state of a machine's checks that it can run and expose pods. The leader forwards it to the other machines. */
export const servingReportSchema = z.object({
  /** What the machine's rollout step is waiting for. */
  waiting: z.string().max(TEXT_MAX).optional(),
  /** The check that did not pass in time after the machine's last upgrade or other change, and why it failed. */
  failed: z.string().max(TEXT_MAX).optional(),
  skipped: z.string().max(TEXT_MAX).optional(),
  isEntryPointDown: z.literal(true).optional(),
})
export type ServingReport = z.infer<typeof servingReportSchema>

export const TAKING_BASELINE = 'the serving checks are recording what works before the change'

export function servingReport(state: NodeState): ServingReport | undefined {
  const { result, entryPointFailure } = state.serving
  const waiting = awaitsBaseline(state) ? (result?.failure ?? TAKING_BASELINE) : servingFailure(state)
  const skipped = result?.skipped ?? null
  const failed = result?.isOverdue === true ? result.failure : null
  if (waiting === null && failed === null && skipped === null && entryPointFailure === null) return undefined
  return {
    ...(waiting !== null && { waiting: waiting.slice(0, TEXT_MAX) }),
    ...(failed !== null && { failed: failed.slice(0, TEXT_MAX) }),
    ...(skipped !== null && { skipped: skipped.slice(0, TEXT_MAX) }),
    ...(entryPointFailure !== null && { isEntryPointDown: true }),
  }
}

export const servingReportOf = (state: NodeState, id: NodeState['id']): ServingReport | undefined =>
  id === state.id ? servingReport(state) : state.heartbeats.view.nodes.get(id)?.serving
