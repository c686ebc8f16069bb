/**
 * Lets a machine postpone (decline) a rollout step that it has not started. This happens if its maintenance window
 * closes, the rollout is aborted, or the other servers do not approve its restart. The machine persists the decision
 * before announcing it, so that it cannot go down after releasing the disruption lock (rule 6 of docs/protocol.md:
 * two servers are never down at once).
 */

import { assertNever, type Millis, millis } from '../base/ids.ts'
import { type Deadline, log, persist, type Step } from '../base/step.ts'
import { DECLINE_LOCK_AFTER_MS } from '../base/timing.ts'
import { isCheckingForStaleDisk } from '../consensus/stale-disk-check.ts'
import { planOf } from '../consensus/voters.ts'
import { isDistributionInDesiredState } from '../datastore/distribution.ts'
import { hasDeclined, localLock } from '../locks/permits.ts'
import { isBeforeReboot, osPhase } from '../os/os-phase.ts'
import { signDecline } from '../plan/change-schema.ts'
import { osRolloutStepOf } from '../plan/os.ts'
import type { Plan, SelfExecutedLock } from '../plan/plan.ts'
import { findRevision } from '../plan/revisions.ts'
import { rolloutOf } from '../plan/rollout.ts'
import type { NodeState } from '../state.ts'

export function tickDecline(step: Step): void {
  const { state, now, crypto } = step
  const { locks: lockState } = state
  const plan = planOf(state)
  const lock = plan === null ? null : (localLock(state) ?? agentStepAsLock(state, plan))

  if (plan === null || lock === null || !isStepNotStarted(state, plan, lock, now)) {
    lockState.waitsSince = null
    if (lockState.result?.kind === 'declined') lockState.result = null
    return
  }

  const { node, attempt: lockId } = lock
  if (!hasDeclined(state, plan, lockId)) {
    if (osPhase(state, plan, now) !== 'called-off' && !isKeptWaiting(state, plan, lock)) {
      lockState.waitsSince = null
      return
    }

    lockState.waitsSince ??= now
    if (now - lockState.waitsSince < DECLINE_LOCK_AFTER_MS || !isStillHealthy(state, lock)) return

    persist(step, { declined: { era: plan.era, attempt: lockId } })
    lockState.permitRound = null
    lockState.waitsSince = null
    log(step, 'warn', 'act.declined', { act: lock.kind, attempt: lockId })
  }

  // Release the disruption lock only once the machine is healthy and the new OS image is no longer selected for the
  // next boot. Otherwise a power cut would upgrade the machine while it does not hold the lock.
  if (isStillHealthy(state, lock) && (state.os.observed?.armed ?? null) === null) {
    lockState.result ??= {
      kind: 'declined',
      decline: signDecline(crypto, plan.era, { act: lock.kind, node, attempt: lockId }),
    }
  }
}

/** Represents an agent's rollout step as a disruption lock, so that the same code handles agents and servers. */
function agentStepAsLock({ id }: NodeState, plan: Plan): SelfExecutedLock | null {
  const rolloutStep = osRolloutStepOf(plan, id)
  return rolloutStep === null ? null : { kind: 'reboot', node: id, attempt: rolloutStep.attempt }
}

type RestartLock = SelfExecutedLock & { readonly kind: 'upgrade' | 'reboot' }

function isStepNotStarted(
  state: NodeState,
  plan: Plan,
  lock: SelfExecutedLock,
  now: Millis,
): lock is RestartLock {
  if (state.blocked !== null || isCheckingForStaleDisk(state)) return false

  switch (lock.kind) {
    case 'upgrade':
      // A server may postpone its rollout step only while it still runs the old Kubernetes settings, because the plan
      // will then list it as not updated.
      return state.distribution.revision === findRevision(plan, state.id)?.revision
    case 'reboot':
      return isBeforeReboot(osPhase(state, plan, now))
    case 'initialise':
    case 'join':
    case 'run':
    case 'reset':
      return false
    default:
      return assertNever(lock)
  }
}

function isStillHealthy(state: NodeState, { kind }: RestartLock): boolean {
  switch (kind) {
    case 'upgrade':
      return isDistributionInDesiredState(state)
    case 'reboot':
      return state.os.healthySince !== null
    default:
      return assertNever(kind)
  }
}

/** Whether this server holds the disruption lock but cannot restart: it lacks approval, or the rollout is stopped. */
function isKeptWaiting(state: NodeState, plan: Plan, lock: RestartLock): boolean {
  const { permitRound: permitRequest, permittedLockId } = state.locks
  if (permittedLockId === lock.attempt) return false
  return (
    permitRequest !== null || (lock.kind === 'upgrade' && rolloutOf(plan, 'settings')?.state !== 'running')
  )
}

export function declineDeadlines({ locks: { waitsSince } }: NodeState, now: Millis): Deadline[] {
  return waitsSince === null || now >= waitsSince + DECLINE_LOCK_AFTER_MS
    ? []
    : [{ at: millis(waitsSince + DECLINE_LOCK_AFTER_MS), why: 'waiting for permits' }]
}
