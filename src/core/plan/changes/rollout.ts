/**
 * What can happen to any rollout. Who may have a turn is in settings-rollout.ts, os.ts and command-rollout.ts.
 *
 *     running ◀──▶ paused          running ──▶ done      every machine is done (an image's rollout keeps running)
 *     running, paused ──▶ halted ──resume──▶ running     a machine failed
 *     any ──▶ aborted                                    a person gave it up
 */
import type { NodeId } from '../../base/ids.ts'
import { FAILED_MAX } from '../os.ts'
import { type NextPlan, nameOf, type Plan } from '../plan.ts'
import { withNewest } from '../revisions.ts'
import { ROLLOUT_KINDS, type Rollout, type RolloutKind, rolloutOf, storeRollout } from '../rollout.ts'

const REASON_MAX = 512

/** Current turns still end. Also from paused, so that whoever resumes hears of the failure first. */
export function halted(rollout: Rollout, node: NodeId, why: string): Rollout {
  const { kind, state } = rollout
  // Released plans keep an image's first reason, and otherwise the last.
  if (state === 'aborted' || (kind === 'image' && state === 'halted')) return rollout
  const reason = why.slice(0, REASON_MAX)
  // With an image only machines that fell back count.
  const failed = kind === 'image' ? rollout.failed : [{ node, attempt: 0, reason }]
  return { ...rollout, state: 'halted', reason, failed }
}

export const paused = (rollout: Rollout): Rollout | null =>
  rollout.state === 'running' ? { ...rollout, state: 'paused', reason: null } : null

/** Failed machines try again. */
export function resumed(rollout: Rollout): Rollout | null {
  const { state, canary, moved } = rollout
  if (state !== 'paused' && state !== 'halted') return null
  // Whoever resumes has checked the canaries, if all are healthy.
  const isCanaryPassed = rollout.isCanaryPassed || moved.length >= canary
  return { ...rollout, state: 'running', reason: null, failed: [], isCanaryPassed }
}

const withoutRolloutStep = (rollout: Rollout, node: NodeId): Rollout => ({
  ...rollout,
  holder: rollout.holder === node ? null : rollout.holder,
  under: rollout.under.filter((turn) => turn.node !== node),
})

export function completed(plan: Plan, rollout: Rollout, node: NodeId): Rollout {
  const { kind, moved, left, failed } = rollout
  // In released plans an agent that became a server in its turn is listed twice.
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

/** The machine that halted the image's rollout has completed or left: nothing is left to decide. */
export const resumedIfComplete = (rollout: Rollout): Rollout =>
  rollout.kind === 'image' &&
  rollout.state === 'halted' &&
  rollout.failed.length === 0 &&
  rollout.left.length === 0
    ? { ...rollout, state: 'running', reason: null, isCanaryPassed: true }
    : rollout

/** For a person to check them. */
function afterCanaries(plan: Plan, rollout: Rollout): Rollout {
  const { state, canary, isCanaryPassed, moved, left } = rollout
  if (isCanaryPassed || state !== 'running' || moved.length < canary) return rollout
  // All machines were canaries: nothing to ask.
  if (left.length === 0) return { ...rollout, isCanaryPassed: true }
  const names = moved.map((id) => nameOf(plan, id)).join(', ')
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

// --- what the leader proposes ------------------------------------------------------------------------------

interface Halt {
  readonly node: NodeId
  readonly number: number
  readonly reason: string
}

export function haltRollout(plan: Plan, kind: RolloutKind, halt: Halt, next: NextPlan): Plan | null {
  const { node, number, reason } = halt
  const rollout = rolloutOf(plan, kind)
  if (rollout?.number !== number || rollout.state !== 'running') return null
  // For the other kinds the leader already names the machine.
  const why = kind === 'image' ? `${nameOf(plan, node)}: ${reason}` : reason
  return next(storeRollout(plan, halted(rollout, node, why)), node)
}

export function endRollout(plan: Plan, kind: RolloutKind, number: number, next: NextPlan): Plan | null {
  const rollout = rolloutOf(plan, kind)
  if (rollout?.number !== number || rollout.holder !== null || rollout.left.length > 0) return null
  return next(storeRollout(plan, { ...rollout, state: 'done', reason: null }), null)
}

// --- without the holder's result -------------------------------------------------------------------------

/** If the act was a turn of a rollout, that halts. */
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
  const turn = rollout?.under.find((one) => one.attempt === attempt)
  if (rollout === null || turn === undefined) return null
  const { node } = turn
  const why = `a person ended the turn of ${nameOf(plan, node)}`
  return { node, changes: storeRollout(plan, halted(withoutRolloutStep(rollout, node), node, why)) }
}
