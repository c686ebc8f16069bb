/** Performs this node's step of an OS image rollout (rule 7 of docs/protocol.md). os-phase.ts defines the phases. */

import { assertNever, type Millis, millis } from '../base/ids.ts'
import type { Deadline, Step } from '../base/step.ts'
import { OS_HEALTHY_AFTER_MS } from '../base/timing.ts'
import { mayConfigureHost, planOf } from '../consensus/voters.ts'
import { isIsolated, isolatedDeadlines, tickIsolated } from '../locks/isolated.ts'
import { localLock } from '../locks/permits.ts'
import type { LockStep } from '../locks/state.ts'
import { signRebootResult } from '../plan/change-schema.ts'
import {
  type ObservedOsState,
  type OsRollout,
  type OsSpec,
  osRolloutStepOf,
  parseImageOrigin,
  type RebootResult,
} from '../plan/os.ts'
import { memberOf, type Plan } from '../plan/plan.ts'
import { awaitsBaseline } from '../serving/state.ts'
import type { NodeState } from '../state.ts'
import { isMachineHealthy } from './machine-health.ts'
import { osPhase, osStepNeedingPermit, ROLLOUT_ABORTED_REASON, trialBootError } from './os-phase.ts'
import { buildOsSpecWithoutRollout, trialBootDeadline } from './os-unplanned.ts'
import { saveReachedMembers } from './reached-members.ts'

export function handleObservedOsState({ state, now }: Step, observed: ObservedOsState | null): void {
  const { os } = state
  const plan = planOf(state)

  // If the daemon restarts in the middle of an OS rollback, this machine may reboot at any moment. Record that, so that
  // it does not allow another server to reboot at the same time.
  if (
    os.observed === null &&
    observed?.isLeaving === true &&
    plan !== null &&
    osRolloutStepOf(plan, state.id) !== null
  ) {
    os.selfRollbackAt = now
  }

  os.observed = observed
  os.hasNoSlots = observed === null
  os.trialSince = observed?.trial == null ? null : (os.trialSince ?? millis(now - observed.trialForMs))
  if (observed?.trial == null) os.selfRollbackAt = null
}

export function tickOsRolloutStep(step: Step): void {
  const { state, now } = step
  const { os } = state
  if (os.observed === null) return

  if (!isMachineHealthy(state)) os.healthySince = null
  else os.healthySince ??= now

  saveReachedMembers(step)
  tickIsolated(step)
  updateSignedRebootResult(step)
}

/** Returns the desired state of this machine's A/B slots, or null if the slots must be left alone. */
export function buildOsSpec(step: Step): OsSpec | null {
  const { state } = step
  const plan = planOf(state)
  const { observed } = state.os
  if (observed === null) return null
  if (plan === null || plan.os === null || !mayConfigureHost(state)) {
    return buildOsSpecWithoutRollout(step, observed)
  }

  const { number, isBack, policy } = plan.os
  const target = isBack ? null : plan.os.target
  return { number, target, window: policy.window, step: desiredSlotAction(step, plan, plan.os, observed) }
}

/** Maps the upgrade's phase to the host layer's next action. It also records when a reboot is requested. */
function desiredSlotAction(
  { state, now }: Step,
  plan: Plan,
  os: OsRollout,
  observed: ObservedOsState,
): OsSpec['step'] {
  if (memberOf(plan, state.id) === undefined) return { kind: 'rest' }

  const stepId = observed.trial ?? osRolloutStepOf(plan, state.id)?.attempt
  if (stepId === undefined) {
    const needsImage = (os.state === 'running' || os.state === 'paused') && !os.moved.includes(state.id)
    return { kind: needsImage ? 'stage' : 'rest' }
  }

  const phase = osPhase(state, plan, now)
  switch (phase) {
    case 'staging':
      return { kind: 'stage' }
    case 'staged':
      if (awaitsBaseline(state)) return { kind: 'wait' }
      return isGranted(state, 'drain') ? { kind: 'drain', attempt: stepId } : { kind: 'wait' }
    case 'drained':
      if (hasDifferentImage(state, os, observed)) {
        return { kind: 'refuse', attempt: stepId, reason: REPOSITORIES_CHANGED_REASON }
      }
      if (!isGranted(state, 'reboot')) return { kind: 'wait' }
      if (observed.isInWindow) state.os.rebootRequest = { attempt: stepId, at: now }
      return { kind: 'reboot', attempt: stepId }
    // The OS upgrade was cancelled or postponed, so uncordon the node and keep the new image from booting.
    case 'called-off':
    case 'declined':
      return { kind: os.state === 'aborted' ? 'rest' : 'stage' }
    case 'trial':
      return { kind: 'wait' }
    case 'proven':
      return { kind: 'confirm', attempt: stepId }
    case 'failed':
      return mayRollBack(state, plan, now)
        ? { kind: 'rollback', attempt: stepId, reason: trialBootError(state, plan, now) ?? '' }
        : { kind: 'wait' }
    case 'disowned':
      return { kind: 'disown', attempt: stepId, reason: ROLLOUT_ABORTED_REASON }
    case 'idle':
    case 'fallen':
    case 'arrived':
    case 'landed':
      return { kind: 'rest' }
    default:
      return assertNever(phase)
  }
}

const REPOSITORIES_CHANGED_REASON =
  'the repositories changed after the first machine had prepared its image: run `muster upgrade` again, or upgrade to a container image'

/**
 * Whether this machine received different OS content than the first machine that upgraded from the same repositories.
 * This happens if the repositories change during the rollout.
 */
function hasDifferentImage(
  { heartbeats }: NodeState,
  { target, moved }: OsRollout,
  { armedVersion }: ObservedOsState,
): boolean {
  const localOrigin = parseImageOrigin(target, armedVersion)
  if (localOrigin === null) return false

  const upgradedOrigins = moved.map((id) =>
    parseImageOrigin(target, heartbeats.view.nodes.get(id)?.os?.version ?? null),
  )
  const firstOrigin = upgradedOrigins.find((origin) => origin?.repositories === localOrigin.repositories)
  return firstOrigin != null && firstOrigin.contentFingerprint !== localOrigin.contentFingerprint
}

/**
 * Whether a failed OS image may be rolled back now. A server needs the others' approval, unless it is isolated. A
 * rollback without approval is recorded in `selfRollbackAt`.
 */
function mayRollBack(state: NodeState, plan: Plan, now: Millis): boolean {
  if (isGranted(state, 'rollback')) return true
  if (state.shutdown === 'going') return false
  if (!isIsolated(state, plan) || osStepNeedingPermit(state, plan, now) !== 'rollback') return false

  state.os.selfRollbackAt = now
  return true
}

/**
 * Whether this machine may drain, reboot or roll back now. A server needs the other servers' approval, and an agent
 * must reach the leader. An agent may roll back without a leader, because the new image may have broken its network.
 */
function isGranted(state: NodeState, operation: LockStep): boolean {
  if (state.shutdown === 'going') return false

  const lock = localLock(state)
  if (lock?.kind !== 'reboot') return operation === 'rollback' || state.replication.leader !== null
  // A server needs the other servers' approval. A stored approval is always for the current operation (drain, reboot or
  // rollback), because it is discarded when the operation changes.
  return state.locks.permittedLockId === lock.attempt
}

/** Signs the result of this server's reboot, and withdraws the result if the machine becomes unhealthy. */
function updateSignedRebootResult({ state, now, crypto }: Step): void {
  const { locks: lockState } = state
  const plan = planOf(state)
  const signedResult = lockState.result?.kind === 'landed' ? lockState.result.landing : null
  const currentResult = plan === null ? null : currentRebootResult(state, plan, now)

  if (plan === null || currentResult === null) {
    if (signedResult !== null) lockState.result = null
  } else if (
    signedResult?.attempt !== currentResult.attempt ||
    signedResult.number !== currentResult.number
  ) {
    lockState.result = { kind: 'landed', landing: signRebootResult(crypto, plan.era, currentResult) }
  }
}

function currentRebootResult(
  state: NodeState,
  plan: Plan,
  now: Millis,
): Omit<RebootResult, 'signature'> | null {
  const { observed, healthySince } = state.os
  const lock = localLock(state)
  if (observed === null || plan.os === null || lock?.kind !== 'reboot' || healthySince === null) return null

  const { attempt: stepId } = lock
  const phase = osPhase(state, plan, now)
  if (phase !== 'fallen' && phase !== 'landed') return null

  const error = phase === 'landed' ? null : (observed.fallback?.reason.slice(0, 400) ?? 'it fell back')
  return {
    node: state.id,
    attempt: stepId,
    number: plan.os.number,
    digest: observed.booted.digest,
    fault: error,
  }
}

export function osDeadlines(state: NodeState, now: Millis): Deadline[] {
  const { observed, healthySince } = state.os
  if (observed?.trial == null) return []

  const deadlines = isolatedDeadlines(state, now)
  if (healthySince !== null && now < healthySince + OS_HEALTHY_AFTER_MS) {
    deadlines.push({ at: millis(healthySince + OS_HEALTHY_AFTER_MS), why: 'a trial proves healthy' })
  }

  const trialDeadline = trialBootDeadline(state, now)
  if (now < trialDeadline) deadlines.push({ at: millis(trialDeadline), why: 'a trial’s deadline' })
  return deadlines
}
