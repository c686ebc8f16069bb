/** Maps each kind of rollout to its scheduling strategy. */
import type { StateAt, Step } from '../base/step.ts'
import type { Plan } from '../plan/plan.ts'
import { type Rollout, type RolloutKind, rolloutOf } from '../plan/rollout.ts'
import { commandRolloutStrategy } from './command-rollout.ts'
import { imageStrategy } from './os-rollout.ts'
import { type RolloutStrategy, resetRolloutStepTimes, watchRolloutSteps } from './rollout-steps.ts'
import { settingsStrategy } from './settings-rollout.ts'

const STRATEGIES: Readonly<
  Record<RolloutKind, (view: StateAt, plan: Plan, rollout: Rollout) => RolloutStrategy>
> = {
  settings: settingsStrategy,
  image: imageStrategy,
  command: commandRolloutStrategy,
}

export function buildStrategy(view: StateAt, plan: Plan, kind: RolloutKind): RolloutStrategy | null {
  const rollout = rolloutOf(plan, kind)
  return rollout === null ? null : STRATEGIES[kind](view, plan, rollout)
}

/** Checks a rollout's running steps. Returns true if it proposed a plan change. */
export function watchRollout(step: Step, plan: Plan, kind: RolloutKind): boolean {
  const strategy = buildStrategy(step, plan, kind)
  if (strategy !== null) return watchRolloutSteps(step, plan, strategy)

  // This rollout is not active, so clear its per-machine timers. Keep them while the disruption lock is held: the
  // holder may be joining etcd, and the timeout for a failing join uses the same timers.
  if (plan.act === null) resetRolloutStepTimes(step.state.rollouts[kind])
  return false
}
