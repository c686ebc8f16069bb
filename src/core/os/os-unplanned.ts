/**
 * What a node does with its A/B slots when no rollout tells it to.
 *
 * - **Blocked since its start**, perhaps by the image on trial: its kernel shows other hardware, or does not
 *   mount the disk with the state. So the node rolls back when the trial's time is over. That needs no
 *   permit: the node signs nothing, and its datastore did not start in this boot.
 * - **Reset in its turn**, and perhaps in another cluster, which had no rollout. Its trial is kept once
 *   healthy, and an armed image is disarmed, or a later power cut would boot another system.
 */

import type { Millis } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { mayGiveHostOrders, planOf } from '../consensus/voters.ts'
import { DEFAULT_POLICY, type OsFacts, type OsOrder } from '../plan/os.ts'
import type { Blocked, NodeState } from '../state.ts'
import { osPhase } from './os-phase.ts'

/** For the whole boot, or until a person decides. */
const SINCE_START: ReadonlySet<Blocked['code']> = new Set(['state.other-machine', 'state.ephemeral'])

export function orderUnplanned({ state, now }: Step, facts: OsFacts): OsOrder | null {
  const plan = planOf(state)
  const { blocked } = state
  const order = (step: OsOrder['step']): OsOrder => ({
    number: plan?.os?.number ?? 0,
    target: null,
    window: null,
    step,
  })
  if (!mayGiveHostOrders(state)) {
    const isIdle = blocked !== null && SINCE_START.has(blocked.code) && !state.distribution.running
    if (!isIdle || facts.trial === null || now < trialEnd(state, now)) return null
    return order({
      kind: 'rollback',
      attempt: facts.trial,
      reason: `this machine takes no part in the cluster: ${blocked.message}`,
    })
  }
  if (plan === null || plan.os !== null) return null
  if (facts.trial === null) return facts.armed === null ? null : order({ kind: 'rest' })
  const isProven = osPhase(state, plan, now) === 'proven'
  return order(isProven ? { kind: 'confirm', attempt: facts.trial } : { kind: 'wait' })
}

export const trialEnd = (state: NodeState, now: Millis): number =>
  (state.os.trialSince ?? now) + (planOf(state)?.os?.policy ?? DEFAULT_POLICY).healthDeadlineMs
