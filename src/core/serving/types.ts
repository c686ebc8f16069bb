/** The specs, results and reports of serving checks. state.ts explains the checks. */
import * as z from 'zod'

export interface ServingSpec {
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
  readonly baselineTimeoutMs: number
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
  | { readonly kind: 'serving.drain'; readonly note: string | null }
  | { readonly kind: 'serving.result'; readonly spec: ServingSpec; readonly result: ServingResult }
  /**
   * The result of periodically probing the Ingress on this server. `failure` is the error, or null if there is none.
   */
  | { readonly kind: 'serving.entry-point'; readonly failure: string | null }

export interface ServingState {
  readonly isEnabled: boolean
  /** The spec of the current serving check, or null if there is none. */
  spec: ServingSpec | null
  /** The ID of the upgrade or other change for which this machine has finished its pre-change checks. */
  baseline: string | null
  /** The latest result of checking that this machine can run and expose pods. */
  result: ServingResult | null
  /** What this machine's drain waits for or warns about. */
  drainNote: string | null
  entryPointFailure: string | null
}

export const SERVING_TEXT_LENGTH_MAX = 340

/** The state of a machine's checks that it can run and expose pods. The leader forwards it to the other machines. */
export const servingReportSchema = z.object({
  /** What the machine's rollout step is waiting for. */
  waiting: z.string().max(SERVING_TEXT_LENGTH_MAX).optional(),
  /** The check that did not pass in time after the machine's last upgrade or other change, and why it failed. */
  failed: z.string().max(SERVING_TEXT_LENGTH_MAX).optional(),
  skipped: z.string().max(SERVING_TEXT_LENGTH_MAX).optional(),
  isEntryPointDown: z.literal(true).optional(),
})
export type ServingReport = z.infer<typeof servingReportSchema>
