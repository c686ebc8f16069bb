/**
 * Manages a node's A/B slots when no rollout controls them.
 *
 * - A node that is blocked from its start rolls back when the trial expires. The trial image may be the cause, if it
 *   reports other hardware or does not mount the state disk. No permit is needed, because the node signs nothing and
 *   its datastore did not start in this boot.
 * - A node that was reset during its rollout step may now be in a cluster without a rollout. It keeps a trial image
 *   once it is healthy, and cancels a pending trial boot, or a later power cut would boot another system.
 */

import type { Millis } from '../base/ids.ts'
import type { Step } from '../base/step.ts'
import { mayGiveHostOrders, planOf } from '../consensus/voters.ts'
import { DEFAULT_POLICY, type OsFacts, type OsOrder } from '../plan/os.ts'
import type { Blocked, NodeState } from '../state.ts'
import { osPhase } from './os-phase.ts'

/** The problems that block a node from its start until it reboots or an operator intervenes. */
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
