/**
 * Implements the state transitions of all rollouts. settings-rollout.ts, os.ts and command-rollout.ts start steps.
 *
 *     running ◀──▶ paused          running ──▶ done      every machine is done (an image's rollout keeps running)
 *     running, paused ──▶ halted ──resume──▶ running     a machine failed
 *     any ──▶ aborted                                    an operator aborted it
 */
import type { NodeId } from '../../base/ids.ts'
import { FAILED_STEPS_MAX } from '../os-schema.ts'
import { type NextPlanBuilder, nameOf, type Plan } from '../plan.ts'
import { withNodesOnNewestSettings } from '../revisions.ts'
import { ROLLOUT_KINDS, type Rollout, type RolloutKind, rolloutOf, storeRollout } from '../rollout.ts'

const REASON_LENGTH_MAX = 512

/** Halts a rollout after a failure, even if the rollout is paused. Machines that are being updated still finish. */
export function haltedRollout(rollout: Rollout, node: NodeId, fullReason: string): Rollout {
  const { kind, state } = rollout
  // Leave an aborted rollout unchanged. An OS rollout that is already halted keeps its first error, whereas other
  // rollouts record the latest error, as in older muster releases.
  if (state === 'aborted' || (kind === 'image' && state === 'halted')) return rollout

  const reason = fullReason.slice(0, REASON_LENGTH_MAX)
  // Record the machine as failed. OS rollouts skip this, because they list a machine as failed only after it has fallen
  // back to its previous image.
  const failed = kind === 'image' ? rollout.failed : [{ node, attempt: 0, reason }]
  return { ...rollout, state: 'halted', reason, failed }
}

export const pausedRollout = (rollout: Rollout): Rollout | null =>
  rollout.state === 'running' ? { ...rollout, state: 'paused', reason: null } : null

/** Resumes a paused or halted rollout. Failed machines are retried. */
export function resumedRollout(rollout: Rollout): Rollout | null {
  const { state, canary, completed: updatedNodes } = rollout
  if (state !== 'paused' && state !== 'halted') return null

  // A rollout pauses after its canary machines. Resuming it at that point lets it continue with all other machines.
  const isCanaryPassed = rollout.isCanaryPassed || updatedNodes.length >= canary
  return { ...rollout, state: 'running', reason: null, failed: [], isCanaryPassed }
}

const withoutRolloutStep = (rollout: Rollout, node: NodeId): Rollout => ({
  ...rollout,
  holder: rollout.holder === node ? null : rollout.holder,
  under: rollout.under.filter((rolloutStep) => rolloutStep.node !== node),
})

export function withStepCompleted(plan: Plan, rollout: Rollout, node: NodeId): Rollout {
  const { kind, completed: updatedNodes, left: remainingNodes, failed } = rollout
  // In an OS rollout, do not list a machine as updated twice. Other rollouts must keep such duplicates, because older
  // muster releases do, and all servers must compute the same plan.
  const isAlreadyListed = kind === 'image' && updatedNodes.includes(node)
  return pauseAfterCanaries(
    plan,
    resumedIfComplete({
      ...withoutRolloutStep(rollout, node),
      completed: isAlreadyListed ? updatedNodes : [...updatedNodes, node],
      left: remainingNodes.filter((id) => id !== node),
      failed: kind === 'image' ? failed : failed.filter((failure) => failure.node !== node),
    }),
  )
}

/** Clears the `halted` state of an OS rollout once every machine has the new image and none is listed as failed. */
export const resumedIfComplete = (rollout: Rollout): Rollout =>
  rollout.kind === 'image' &&
  rollout.state === 'halted' &&
  rollout.failed.length === 0 &&
  rollout.left.length === 0
    ? { ...rollout, state: 'running', reason: null, isCanaryPassed: true }
    : rollout

/** Pauses the rollout once the canaries are updated, so that an operator can check them. */
function pauseAfterCanaries(plan: Plan, rollout: Rollout): Rollout {
  const { state, canary, isCanaryPassed, completed: updatedNodes, left: remainingNodes } = rollout
  if (isCanaryPassed || state !== 'running' || updatedNodes.length < canary) return rollout
  // If every machine was a canary, there is no reason to pause.
  if (remainingNodes.length === 0) return { ...rollout, isCanaryPassed: true }

  const names = updatedNodes.map((id) => nameOf(plan, id)).join(', ')
  // Do not reword this reason: it is part of the signed plan, which every release must compute identically.
  return { ...rollout, state: 'paused', reason: `${names} run it and are healthy: look at them, then resume` }
}

export function withStepFailed(
  plan: Plan,
  rollout: Rollout,
  { node, attempt: stepId }: { readonly node: NodeId; readonly attempt: number },
  error: string,
): Rollout {
  const reason = `${nameOf(plan, node)}: ${error}`.slice(0, REASON_LENGTH_MAX)
  const failed = [...rollout.failed, { node, attempt: stepId, reason }].slice(-FAILED_STEPS_MAX)
  return haltedRollout({ ...withoutRolloutStep(rollout, node), failed }, node, reason)
}

// --- changes that the leader proposes ----------------------------------------------------------------------

interface Halt {
  readonly node: NodeId
  readonly number: number
  readonly reason: string
}

export function haltRollout(
  plan: Plan,
  kind: RolloutKind,
  halt: Halt,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const { node, number, reason } = halt
  const rollout = rolloutOf(plan, kind)
  if (rollout?.number !== number || rollout.state !== 'running') return null

  const haltReason = kind === 'image' ? `${nameOf(plan, node)}: ${reason}` : reason
  return buildNextPlan(storeRollout(plan, haltedRollout(rollout, node, haltReason)), node)
}

export function endRollout(
  plan: Plan,
  kind: RolloutKind,
  number: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const rollout = rolloutOf(plan, kind)
  if (rollout?.number !== number || rollout.holder !== null || rollout.left.length > 0) return null
  return buildNextPlan(storeRollout(plan, { ...rollout, state: 'done', reason: null }), null)
}

// --- ending a rollout step without the lock holder's result ------------------------------------------------

/** Halts a rollout if one of its machines holds the disruption lock. Call this when the lock is forcibly released. */
export function haltRolloutOfBrokenLock(plan: Plan, reason: string): ReturnType<typeof storeRollout> {
  const { act: lock } = plan
  const rollout = ROLLOUT_KINDS.map((kind) => rolloutOf(plan, kind)).find(
    (candidate) => candidate !== null && candidate.holder !== null,
  )
  if (lock === null || rollout == null) return {}

  const changes = storeRollout(plan, haltedRollout(withoutRolloutStep(rollout, lock.node), lock.node, reason))
  return changes.rollout == null
    ? changes
    : { rollout: withNodesOnNewestSettings(plan, changes.rollout, [lock.node]) }
}

export function breakRolloutStep(
  plan: Plan,
  stepId: number,
): { readonly node: NodeId; readonly changes: ReturnType<typeof storeRollout> } | null {
  const rollout = rolloutOf(plan, 'image')
  const rolloutStep = rollout?.under.find((step) => step.attempt === stepId)
  if (rollout === null || rolloutStep === undefined) return null

  const { node } = rolloutStep
  // Do not reword this reason: it is part of the signed plan, which every release must compute identically.
  const reason = `a person ended the turn of ${nameOf(plan, node)}`
  return { node, changes: storeRollout(plan, haltedRollout(withoutRolloutStep(rollout, node), node, reason)) }
}
