/**
 * Implements the state transitions of all rollouts. settings-rollout.ts, os.ts and command-rollout.ts start steps.
 *
 *     running ◀──▶ paused          running ──▶ done      every machine is done (an image's rollout keeps running)
 *     running, paused ──▶ halted ──resume──▶ running     a machine failed
 *     any ──▶ aborted                                    an operator aborted it
 */
import type { NodeId } from '../../base/ids.ts'
import { FAILED_MAX } from '../os-schema.ts'
import { type NextPlan, nameOf, type Plan } from '../plan.ts'
import { withNewest } from '../revisions.ts'
import { ROLLOUT_KINDS, type Rollout, type RolloutKind, rolloutOf, storeRollout } from '../rollout.ts'

const REASON_MAX = 512

/** Halts a rollout after a failure, even if the rollout is paused. Machines that are being updated still finish. */
export function halted(rollout: Rollout, node: NodeId, why: string): Rollout {
  const { kind, state } = rollout
  // Leave an aborted rollout unchanged. An OS rollout that is already halted keeps its first error, whereas other
  // rollouts record the latest error, as in older muster releases.
  if (state === 'aborted' || (kind === 'image' && state === 'halted')) return rollout
  const reason = why.slice(0, REASON_MAX)
  // Record the machine as failed. OS rollouts skip this, because they list a machine as failed only after it has fallen
  // back to its previous image.
  const failed = kind === 'image' ? rollout.failed : [{ node, attempt: 0, reason }]
  return { ...rollout, state: 'halted', reason, failed }
}

export const paused = (rollout: Rollout): Rollout | null =>
  rollout.state === 'running' ? { ...rollout, state: 'paused', reason: null } : null

/** Resumes a paused or halted rollout. Failed machines are retried. */
export function resumed(rollout: Rollout): Rollout | null {
  const { state, canary, moved } = rollout
  if (state !== 'paused' && state !== 'halted') return null
  // A rollout pauses after its canary machines. Resuming it at that point lets it continue with all other machines.
  const isCanaryPassed = rollout.isCanaryPassed || moved.length >= canary
  return { ...rollout, state: 'running', reason: null, failed: [], isCanaryPassed }
}

const withoutRolloutStep = (rollout: Rollout, node: NodeId): Rollout => ({
  ...rollout,
  holder: rollout.holder === node ? null : rollout.holder,
  under: rollout.under.filter((rolloutStep) => rolloutStep.node !== node),
})

export function completed(plan: Plan, rollout: Rollout, node: NodeId): Rollout {
  const { kind, moved, left, failed } = rollout
  // In an OS rollout, do not list a machine as updated twice. Other rollouts must keep such duplicates, because older
  // muster releases do, and all servers must compute the same plan.
  const isNamed = kind === 'image' && moved.includes(node)
  return afterCanaries(
    plan,
    resumedIfComplete({
      ...withoutRolloutStep(rollout, node),
      moved: isNamed ? moved : [...moved, node],
      left: left.filter((id) => id !== node),
      failed: kind === 'image' ? failed : failed.filter((one) => one.node !== node),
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
function afterCanaries(plan: Plan, rollout: Rollout): Rollout {
  const { state, canary, isCanaryPassed, moved, left } = rollout
  if (isCanaryPassed || state !== 'running' || moved.length < canary) return rollout
  // If every machine was a canary, there is no reason to pause.
  if (left.length === 0) return { ...rollout, isCanaryPassed: true }
  const names = moved.map((id) => nameOf(plan, id)).join(', ')
  // Do not reword this reason: it is part of the signed plan, which every release must compute identically.
  return { ...rollout, state: 'paused', reason: `${names} run it and are healthy: look at them, then resume` }
}

export function failedAt(
  plan: Plan,
  rollout: Rollout,
  { node, attempt }: { readonly node: NodeId; readonly attempt: number },
  why: string,
): Rollout {
  const reason = `${nameOf(plan, node)}: ${why}`.slice(0, REASON_MAX)
  const failed = [...rollout.failed, { node, attempt, reason }].slice(-FAILED_MAX)
  return halted({ ...withoutRolloutStep(rollout, node), failed }, node, reason)
}

// --- changes that the leader proposes ----------------------------------------------------------------------

interface Halt {
  readonly node: NodeId
  readonly number: number
  readonly reason: string
}

export function haltRollout(plan: Plan, kind: RolloutKind, halt: Halt, next: NextPlan): Plan | null {
  const { node, number, reason } = halt
  const rollout = rolloutOf(plan, kind)
  if (rollout?.number !== number || rollout.state !== 'running') return null
  const why = kind === 'image' ? `${nameOf(plan, node)}: ${reason}` : reason
  return next(storeRollout(plan, halted(rollout, node, why)), node)
}

export function endRollout(plan: Plan, kind: RolloutKind, number: number, next: NextPlan): Plan | null {
  const rollout = rolloutOf(plan, kind)
  if (rollout?.number !== number || rollout.holder !== null || rollout.left.length > 0) return null
  return next(storeRollout(plan, { ...rollout, state: 'done', reason: null }), null)
}

// --- ending a rollout step without the lock holder's result ------------------------------------------------

/** Halts a rollout if one of its machines holds the disruption lock. Call this when the lock is forcibly released. */
export function haltedWithoutLock(plan: Plan, why: string): ReturnType<typeof storeRollout> {
  const { act } = plan
  const rollout = ROLLOUT_KINDS.map((kind) => rolloutOf(plan, kind)).find(
    (one) => one !== null && one.holder !== null,
  )
  if (act === null || rollout == null) return {}
  const changes = storeRollout(plan, halted(withoutRolloutStep(rollout, act.node), act.node, why))
  return changes.rollout == null ? changes : { rollout: withNewest(plan, changes.rollout, [act.node]) }
}

export function breakRolloutStep(
  plan: Plan,
  attempt: number,
): { readonly node: NodeId; readonly changes: ReturnType<typeof storeRollout> } | null {
  const rollout = rolloutOf(plan, 'image')
  const rolloutStep = rollout?.under.find((one) => one.attempt === attempt)
  if (rollout === null || rolloutStep === undefined) return null
  const { node } = rolloutStep
  // Do not reword this reason: it is part of the signed plan, which every release must compute identically.
  const why = `a person ended the turn of ${nameOf(plan, node)}`
  return { node, changes: storeRollout(plan, halted(withoutRolloutStep(rollout, node), node, why)) }
}
