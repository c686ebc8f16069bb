/**
 * Serving checks show that a machine can run and expose pods (rule 17). In a machine's rollout step the host runs
 * them twice: before the change, which gives the baseline, and after it. rollouts/serving-order.ts decides when, and
 * verdict.ts compares the results.
 */
import * as z from 'zod'
import type { NodeState } from '../state.ts'

export interface ServingOrder {
  /** Identifies the change. The host stores the baseline under this key. */
  readonly change: string
  readonly phase: 'before' | 'after'
  /** True for a new image. Any other change may be a repair, which an unknown or unsaved baseline must not block. */
  readonly isTrial: boolean
  /** The revision of the settings. A result for another revision does not count. */
  readonly revision: number
  /** The host records a baseline after this time at the latest, so a broken machine can still be repaired. */
  readonly baselineMs: number
  /** How long the checks may fail after the change. */
  readonly deadlineMs: number
}

export interface ServingResult {
  /** The first failed check with its cause, or null if the machine has passed. */
  readonly failure: string | null
  readonly isOverdue: boolean
  /** The skipped and unknown checks with their reasons, or null if there are none. */
  readonly skipped: string | null
}

export type ServingEvent =
  | { readonly kind: 'serving.baseline'; readonly change: string }
  | { readonly kind: 'serving.result'; readonly order: ServingOrder; readonly result: ServingResult }
  /** From the continuous check. `failure` is null if the Ingress answers through this server, or that is unknown. */
  | { readonly kind: 'serving.entry-point'; readonly failure: string | null }

export interface ServingState {
  readonly isEnabled: boolean
  order: ServingOrder | null
  /** The change for which the host has a baseline. */
  baseline: string | null
  /** The result for the current order, or for the last one while there is none. */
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

/** The machine must not be drained or changed while this is true. */
export const awaitsBaseline = ({ serving: { order, baseline } }: NodeState): boolean =>
  order?.phase === 'before' && baseline !== order.change

const TEXT_MAX = 340

/** Why the changed machine has not passed yet. Null if it has, or if nothing was changed. */
export function servingFailure({ serving: { order, result } }: NodeState): string | null {
  if (order?.phase !== 'after') return null
  return result === null
    ? 'the serving checks have not finished'
    : (result.failure?.slice(0, TEXT_MAX) ?? null)
}

export const overdueServingFailure = (state: NodeState): string | null =>
  state.serving.result?.isOverdue === true ? servingFailure(state) : null

/** What the other machines learn through the leader. */
export const servingReportSchema = z.object({
  /** What the machine's rollout step is waiting for. */
  waiting: z.string().max(TEXT_MAX).optional(),
  /** The check that still failed at the deadline of the machine's last change, with its cause. */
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
