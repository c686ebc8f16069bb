/**
 * Lets a machine postpone (decline) a rollout step that it has not started. This happens if its maintenance window
 * closes, the rollout is aborted, or the other servers do not approve its restart. The machine persists the decision
 * before announcing it, so that it cannot go down after releasing the disruption lock (rule 6 of docs/protocol.md).
 */

import { assertNever, type Millis, millis } from '../base/ids.ts'
import { type Deadline, log, persist, type Step } from '../base/step.ts'
import { DECLINE_MS } from '../base/timing.ts'
import { isRecalling } from '../consensus/recall.ts'
import { planOf } from '../consensus/voters.ts'
import { isDistributed } from '../datastore/distribution.ts'
import { hasDeclined, ownLock } from '../locks/permits.ts'
import { isBeforeReboot, osPhase } from '../os/os-phase.ts'
import { signDecline } from '../plan/causes.ts'
import { osRolloutStepOf } from '../plan/os.ts'
import type { OwnLock, Plan } from '../plan/plan.ts'
import { revisionFor } from '../plan/revisions.ts'
import type { NodeState } from '../state.ts'

export function tickDecline(step: Step): void {
  const { state, now, crypto } = step
  const { acts } = state
  const plan = planOf(state)
  const act = plan === null ? null : (ownLock(state) ?? agentStepAsLock(state, plan))
  if (plan === null || act === null || !isUntouched(state, plan, act, now)) {
    acts.waitsSince = null
    if (acts.result?.kind === 'declined') acts.result = null
    return
  }
  const { node, attempt } = act
  if (!hasDeclined(state, plan, attempt)) {
    if (osPhase(state, plan, now) !== 'called-off' && !isKeptWaiting(state, plan, act)) {
      acts.waitsSince = null
      return
    }
    acts.waitsSince ??= now
    if (now - acts.waitsSince < DECLINE_MS || !worksAsBefore(state, act)) return
    persist(step, { declined: { era: plan.era, attempt } })
    acts.asking = null
    acts.waitsSince = null
    log(step, 'warn', 'act.declined', { act: act.kind, attempt })
  }
  // Release the disruption lock only once the machine is healthy and the new OS image is no longer selected for the
  // next boot. Otherwise a power cut would upgrade the machine while it does not hold the lock.
  if (worksAsBefore(state, act) && (state.os.facts?.armed ?? null) === null) {
    acts.result ??= {
      kind: 'declined',
      decline: signDecline(crypto, plan.era, { act: act.kind, node, attempt }),
    }
  }
}

/** Represents an agent's rollout step as a disruption lock, so that the same code handles agents and servers. */
function agentStepAsLock({ id }: NodeState, plan: Plan): OwnLock | null {
  const rolloutStep = osRolloutStepOf(plan, id)
  return rolloutStep === null ? null : { kind: 'reboot', node: id, attempt: rolloutStep.attempt }
}

type TakesDown = OwnLock & { readonly kind: 'upgrade' | 'reboot' }

function isUntouched(state: NodeState, plan: Plan, act: OwnLock, now: Millis): act is TakesDown {
  if (state.blocked !== null || isRecalling(state)) return false
  switch (act.kind) {
    case 'upgrade':
      // A server may postpone its rollout step only while it still runs the old Kubernetes settings, because the plan
      // will then list it as not updated.
      return state.distribution.revision === revisionFor(plan, state.id)?.revision
    case 'reboot':
      return isBeforeReboot(osPhase(state, plan, now))
    case 'initialise':
    case 'join':
    case 'run':
    case 'reset':
      return false
    default:
      return assertNever(act)
  }
}

function worksAsBefore(state: NodeState, { kind }: TakesDown): boolean {
  switch (kind) {
    case 'upgrade':
      return isDistributed(state)
    case 'reboot':
      return state.os.wellSince !== null
    default:
      return assertNever(kind)
  }
}

/** Whether this server holds the disruption lock but cannot restart: it lacks approval, or the rollout is stopped. */
function isKeptWaiting(state: NodeState, plan: Plan, act: TakesDown): boolean {
  const { asking, permitted } = state.acts
  if (permitted === act.attempt) return false
  return asking !== null || (act.kind === 'upgrade' && plan.rollout?.state !== 'running')
}

export function declineDeadlines({ acts: { waitsSince } }: NodeState, now: Millis): Deadline[] {
  return waitsSince === null || now >= waitsSince + DECLINE_MS
    ? []
    : [{ at: millis(waitsSince + DECLINE_MS), why: 'waiting for permits' }]
}
