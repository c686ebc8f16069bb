/** Records that a rollout waits only for unreachable agents (rule 32 of docs/protocol.md). */
import { type DeferrableKind, isDeferred, onlyAgentsLeft } from '../deferral.ts'
import type { NextPlan, Plan } from '../plan.ts'

export function deferRollout(plan: Plan, kind: DeferrableKind, number: number, next: NextPlan): Plan | null {
  const { rollout, errand } = plan
  const [agent] = onlyAgentsLeft(plan, kind)
  if (agent === undefined || isDeferred(plan, kind)) return null
  if (kind === 'settings') {
    return rollout?.number === number ? next({ rollout: { ...rollout, isDeferred: true } }, agent) : null
  }
  return errand?.number === number ? next({ errand: { ...errand, isDeferred: true } }, agent) : null
}
