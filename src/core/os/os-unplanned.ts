/**
 * Decides whether to keep a test-booted OS image when no rollout controls the node's A/B slots.
 *
 * - If the node cannot use its stored state at startup, it rolls back when the trial boot expires. The new image may be
 *   the cause, for example by not mounting the state disk. The other servers need not approve this reboot, because the
 *   node does not vote and has not started its datastore.
 * - A node that was reset during an upgrade may have joined a cluster that has no rollout. It keeps a running new image
 *   once it is healthy. It deselects an image that has not booted yet, or a later power cut would boot that image.
 */

import type { Millis } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { mayConfigureHost, planOf } from '../consensus/voters.ts'
import { DEFAULT_ROLLOUT_POLICY, type ObservedOsState, type OsSpec } from '../plan/os.ts'
import { rolloutOf } from '../plan/rollout.ts'
import type { Blocked, NodeState } from '../state.ts'
import { osPhase } from './os-phase.ts'

/** The problems that are detected at startup, and that disable a node until a reboot or a manual fix. */
const STARTUP_PROBLEMS: ReadonlySet<Blocked['code']> = new Set(['state.other-machine', 'state.ephemeral'])

export function buildOsSpecWithoutRollout({ state, now }: Step, observed: ObservedOsState): OsSpec | null {
  const plan = planOf(state)
  const { blocked } = state

  const buildSpec = (step: OsSpec['step']): OsSpec => ({
    number: (plan && rolloutOf(plan, 'image')?.number) ?? 0,
    target: null,
    window: null,
    step,
  })

  if (!mayConfigureHost(state)) {
    const isIdle = blocked !== null && STARTUP_PROBLEMS.has(blocked.code) && !state.distribution.running
    if (!isIdle || observed.trial === null || now < trialBootDeadline(state, now)) return null

    return buildSpec({
      kind: 'rollback',
      attempt: observed.trial,
      reason: `this machine takes no part in the cluster: ${blocked.message}`,
    })
  }

  if (plan === null || plan.os !== null) return null
  if (observed.trial === null) return observed.armed === null ? null : buildSpec({ kind: 'rest' })

  const isProven = osPhase(state, plan, now) === 'proven'
  return buildSpec(isProven ? { kind: 'confirm', attempt: observed.trial } : { kind: 'wait' })
}

/** Returns the time by which a test-booted image must be healthy. */
export const trialBootDeadline = (state: NodeState, now: Millis): number =>
  (state.os.trialSince ?? now) + (planOf(state)?.os?.policy ?? DEFAULT_ROLLOUT_POLICY).healthDeadlineMs
