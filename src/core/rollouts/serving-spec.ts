/** Decides when to check that this machine can run and expose pods: before and after each change (serving/state.ts). */

import type { Step } from '../base/step.ts'
import { planOf } from '../consensus/voters.ts'
import {
  commandRolloutStep,
  guardedCommandDecision,
  hasCommandEnded,
  isRestartLock,
} from '../guarded-commands/phase.ts'
import { localLock } from '../locks/permits.ts'
import { bootsDesiredImage, osRolloutStepOf } from '../plan/os.ts'
import type { Plan } from '../plan/plan.ts'
import { laggingLayers, revisionOf, revisionsInUse, runsNewestSettings } from '../plan/revisions.ts'
import { rolloutOf } from '../plan/rollout.ts'
import { isSameServingSpec } from '../serving/state.ts'
import type { ServingSpec } from '../serving/types.ts'
import type { NodeState } from '../state.ts'

/**
 * The default options for the pod and network checks around a machine's update. `baselineTimeoutMs` limits the checks
 * before the update. Keep it below DECLINE_LOCK_AFTER_MS, or `muster run` would give up its disruption lock while they
 * run.
 */
const DEFAULT_CHECK_OPTIONS = {
  isTrial: false,
  revision: 0,
  baselineTimeoutMs: 45_000,
  deadlineMs: 5 * 60_000,
}
const IMAGE_BASELINE_TIMEOUT_MS = 120_000

export function tickServingSpec({ state, effects }: Step): void {
  const { serving } = state
  const plan = planOf(state)
  if (!serving.isEnabled || plan === null) return

  let spec = specForImage(state, plan)
  // Without Kubernetes, only a new image is checked, because no annotation could accept a deliberate change.
  if (plan.settings.k3s != null) spec ??= specForCommand(state, plan) ?? specForSettings(state, plan)
  if (isSameServingSpec(spec, serving.spec)) return

  serving.spec = spec
  serving.drainNote = null
  if (spec !== null) serving.result = null
  effects.push({ kind: 'serving', spec })
}

/**
 * Schedules the checks that this machine can run pods, before and after an OS upgrade. For an OS rollback, the checks
 * run only beforehand, to detect whether the machine is already broken.
 */
function specForImage({ id, os: { observed } }: NodeState, plan: Plan): ServingSpec | null {
  const { os } = plan
  const stepId = observed?.trial ?? osRolloutStepOf(plan, id)?.attempt
  if (os === null || observed === null || stepId === undefined) return null

  const hasEnded = observed.fallback?.attempt === stepId || bootsDesiredImage(os, observed.booted)
  if (observed.trial === null && hasEnded) return null

  return {
    ...DEFAULT_CHECK_OPTIONS,
    change: `${plan.era} image ${stepId}`,
    phase: observed.trial === null ? 'before' : 'after',
    deadlineMs: os.policy.healthDeadlineMs,
    ...(!os.isBack && { isTrial: true, baselineTimeoutMs: IMAGE_BASELINE_TIMEOUT_MS }),
  }
}

/**
 * Schedules the pod and network checks before and after a `muster run` command. A retry in a rollout reuses the
 * original "before" results, so that damage from the first attempt is not accepted as normal.
 */
function specForCommand(state: NodeState, plan: Plan): ServingSpec | null {
  const lock = localLock(state)
  // A machine without a Node cannot run the checks' pods.
  if (lock?.kind !== 'run' || isRestartLock(plan)) return null

  const decision = guardedCommandDecision(state, plan, lock.attempt)
  const rollout = commandRolloutStep(plan) === null ? undefined : plan.errand
  const { verdict } = state.guardedCommand
  const hasFailed = verdict?.attempt === lock.attempt && verdict.fault !== null
  // Check only before the command is started, and after it has ended without a failure.
  if (hasFailed || (decision !== null && !(decision.began && hasCommandEnded(state, decision)))) return null

  return {
    ...DEFAULT_CHECK_OPTIONS,
    change: `${plan.era} ${rollout === undefined ? `lock ${lock.attempt}` : `command ${rollout.number}`}`,
    phase: decision === null ? 'before' : 'after',
    ...(rollout && { deadlineMs: Math.min(DEFAULT_CHECK_OPTIONS.deadlineMs, rollout.timeoutMs / 2) }),
  }
}

function specForSettings(state: NodeState, plan: Plan): ServingSpec | null {
  const lock = localLock(state)
  const hasLock = lock?.kind === 'upgrade'
  const agentSteps = rolloutOf(plan, 'settings')?.under ?? []
  if (!hasLock && !agentSteps.some(({ node }) => node === state.id)) return null

  // Skip the checks while the flannel backend is changing, because pods cannot reach machines with a different backend.
  // Other agents that missed an earlier rollout do not count, because they can stay off for months.
  const missedLayers = laggingLayers(plan).filter(({ nodes }) => !nodes.includes(state.id))
  const inUse = revisionsInUse(plan).filter((candidate) =>
    missedLayers.every(({ revision }) => revision !== candidate.revision),
  )
  if (new Set(inUse.map(({ settings }) => settings.flannel)).size > 1) return null

  const revision = revisionOf(plan)
  return {
    ...DEFAULT_CHECK_OPTIONS,
    change: `${plan.era} ${hasLock ? `lock ${lock.attempt}` : `settings ${revision}`}`,
    phase: runsNewestSettings(plan, state.distribution) ? 'after' : 'before',
    revision,
  }
}
