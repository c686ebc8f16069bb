/** Decides when to check that this machine can run and expose pods: before and after each change (serving/state.ts). */
import type { Step } from '../base/step.ts'
import { planOf } from '../consensus/voters.ts'
import {
  commandRolloutStep,
  guardedCommandDecision,
  isOver,
  isRestartLock,
} from '../guarded-commands/phase.ts'
import { ownLock } from '../locks/permits.ts'
import { bootsWantedImage, osRolloutStepOf } from '../plan/os.ts'
import type { Plan } from '../plan/plan.ts'
import { laggingLayers, revisionOf, revisionsInUse, runsNewest } from '../plan/revisions.ts'
import { isSameOrder } from '../serving/state.ts'
import type { ServingOrder } from '../serving/types.ts'
import type { NodeState } from '../state.ts'

/**
 * The default options for the pod and network checks around a machine's update. `baselineMs` limits the checks before
 * the update. Keep it below DECLINE_MS, or `muster run` would give up its disruption lock while they run.
 */
const DEFAULTS = { isTrial: false, revision: 0, baselineMs: 45_000, deadlineMs: 5 * 60_000 }
const IMAGE_BASELINE_MS = 120_000

export function tickServingOrder({ state, effects }: Step): void {
  const { serving } = state
  const plan = planOf(state)
  if (!serving.isEnabled || plan === null) return
  let order = forImage(state, plan)
  // Without Kubernetes, only a new image is checked, because no annotation could accept a deliberate change.
  if (plan.settings.k3s != null) order ??= forCommand(state, plan) ?? forSettings(state, plan)
  if (isSameOrder(order, serving.order)) return
  serving.order = order
  serving.drainNote = null
  if (order !== null) serving.result = null
  effects.push({ kind: 'serving', order })
}

/**
 * Schedules the checks that this machine can run pods, before and after an OS upgrade. For an OS rollback, the checks
 * run only beforehand, to detect whether the machine is already broken.
 */
function forImage({ id, os: { facts } }: NodeState, plan: Plan): ServingOrder | null {
  const { os } = plan
  const attempt = facts?.trial ?? osRolloutStepOf(plan, id)?.attempt
  if (os === null || facts === null || attempt === undefined) return null
  const hasEnded = facts.fallback?.attempt === attempt || bootsWantedImage(os, facts.booted)
  if (facts.trial === null && hasEnded) return null
  return {
    ...DEFAULTS,
    change: `${plan.era} image ${attempt}`,
    phase: facts.trial === null ? 'before' : 'after',
    deadlineMs: os.policy.healthDeadlineMs,
    ...(!os.isBack && { isTrial: true, baselineMs: IMAGE_BASELINE_MS }),
  }
}

/**
 * Schedules the pod and network checks before and after a `muster run` command. A retry in a rollout reuses the
 * original "before" results, so that damage from the first attempt is not accepted as normal.
 */
function forCommand(state: NodeState, plan: Plan): ServingOrder | null {
  const act = ownLock(state)
  // A machine without a Node cannot run the checks' pods.
  if (act?.kind !== 'run' || isRestartLock(plan)) return null
  const decision = guardedCommandDecision(state, plan, act.attempt)
  const rollout = commandRolloutStep(plan) === null ? undefined : plan.errand
  const { verdict } = state.errand
  const hasFailed = verdict?.attempt === act.attempt && verdict.fault !== null
  if (hasFailed || (decision !== null && !(decision.began && isOver(state, decision)))) return null
  return {
    ...DEFAULTS,
    change: `${plan.era} ${rollout === undefined ? `lock ${act.attempt}` : `command ${rollout.number}`}`,
    phase: decision === null ? 'before' : 'after',
    ...(rollout && { deadlineMs: Math.min(DEFAULTS.deadlineMs, rollout.timeoutMs / 2) }),
  }
}

function forSettings(state: NodeState, plan: Plan): ServingOrder | null {
  const act = ownLock(state)
  const hasLock = act?.kind === 'upgrade'
  if (!hasLock && plan.rollout?.under.includes(state.id) !== true) return null
  // Skip the checks while the flannel backend is changing, because pods cannot reach machines with a different backend.
  // Other agents that missed an earlier rollout do not count, because they can stay off for months.
  const missed = laggingLayers(plan).filter(({ nodes }) => !nodes.includes(state.id))
  const inUse = revisionsInUse(plan).filter((one) =>
    missed.every(({ revision }) => revision !== one.revision),
  )
  if (new Set(inUse.map(({ settings }) => settings.flannel)).size > 1) return null
  const revision = revisionOf(plan)
  return {
    ...DEFAULTS,
    change: `${plan.era} ${hasLock ? `lock ${act.attempt}` : `settings ${revision}`}`,
    phase: runsNewest(plan, state.distribution) ? 'after' : 'before',
    revision,
  }
}
