/**
 * Defers the rollouts that wait only for unreachable agents, so that they block no other work (rule 32 of
 * docs/protocol.md). The plan stores a settings rollout as `rollout`, and a `muster run --all` as `errand`.
 */
import { supportsField } from '../base/levels.ts'
import { log, type Step } from '../base/step.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { DEFERRABLE_KINDS, onlyAgentsLeft } from '../plan/deferral.ts'
import type { Plan } from '../plan/plan.ts'

/** Returns true if it proposed to defer a rollout. */
export function deferRollouts(step: Step, plan: Plan): boolean {
  if (!supportsField(plan, 'cause.defer')) return false

  for (const kind of DEFERRABLE_KINDS) {
    const rollout = kind === 'settings' ? plan.rollout : plan.errand
    if (rollout == null || rollout.isDeferred === true) continue
    const agents = onlyAgentsLeft(plan, kind)
    if (agents.length === 0 || agents.some((id) => isAlive(step.state, id, step.now))) continue

    log(step, 'info', 'rollout.deferred', { kind, number: rollout.number })
    propose(step, { kind: 'defer', rollout: kind, number: rollout.number })
    return true
  }
  return false
}
