/**
 * Serving checks show that a machine can run and expose pods (rule 17 of docs/protocol.md). In a machine's rollout step
 * the host layer runs them twice: before the change, which gives the baseline, and after it. rollouts/serving-spec.ts
 * decides when, and verdict.ts compares the results.
 */
import type { NodeState } from '../state.ts'
import {
  SERVING_TEXT_LENGTH_MAX,
  type ServingEvent,
  type ServingReport,
  type ServingSpec,
  type ServingState,
} from './types.ts'

export const initialServingState = (isEnabled: boolean): ServingState => ({
  isEnabled,
  spec: null,
  baseline: null,
  result: null,
  drainNote: null,
  entryPointFailure: null,
})

export const isSameServingSpec = (a: ServingSpec | null, b: ServingSpec | null): boolean =>
  a?.change === b?.change && a?.phase === b?.phase && a?.revision === b?.revision

export function handleServingEvent({ serving }: NodeState, event: ServingEvent): void {
  if (event.kind === 'serving.baseline') serving.baseline = event.change
  else if (event.kind === 'serving.drain') serving.drainNote = serving.spec === null ? null : event.note
  else if (event.kind === 'serving.entry-point') serving.entryPointFailure = event.failure
  else if (isSameServingSpec(event.spec, serving.spec)) serving.result = event.result
}

/**
 * Whether the health checks that run before an upgrade or other change are still in progress. Until they finish, the
 * machine must not be drained or changed.
 */
export const awaitsBaseline = ({ serving: { spec, baseline } }: NodeState): boolean =>
  spec?.phase === 'before' && baseline !== spec.change

/**
 * Returns why the machine has not yet passed its pod checks after a change. Null if it has, or if nothing was changed.
 */
export function servingFailure({ serving: { spec, result } }: NodeState): string | null {
  if (spec?.phase !== 'after') return null
  return result === null
    ? 'the serving checks have not finished'
    : (result.failure?.slice(0, SERVING_TEXT_LENGTH_MAX) ?? null)
}

export const overdueServingFailure = (state: NodeState): string | null =>
  state.serving.result?.isOverdue === true ? servingFailure(state) : null

export const RECORDING_BASELINE_TEXT = 'the serving checks are recording what works before the change'

export function servingReport(state: NodeState): ServingReport | undefined {
  const { result, drainNote, entryPointFailure } = state.serving
  const waiting = awaitsBaseline(state)
    ? (result?.failure ?? RECORDING_BASELINE_TEXT)
    : (servingFailure(state) ?? drainNote)
  const skipped = result?.skipped ?? null
  const failed = result?.isOverdue === true ? result.failure : null

  if (waiting === null && failed === null && skipped === null && entryPointFailure === null) return undefined
  return {
    ...(waiting !== null && { waiting: waiting.slice(0, SERVING_TEXT_LENGTH_MAX) }),
    ...(failed !== null && { failed: failed.slice(0, SERVING_TEXT_LENGTH_MAX) }),
    ...(skipped !== null && { skipped: skipped.slice(0, SERVING_TEXT_LENGTH_MAX) }),
    ...(entryPointFailure !== null && { isEntryPointDown: true }),
  }
}

export const servingReportOf = (state: NodeState, id: NodeState['id']): ServingReport | undefined =>
  id === state.id ? servingReport(state) : state.heartbeats.view.nodes.get(id)?.serving
