/** Records that a rollout waits only for unreachable agents (rule 32 of docs/protocol.md). */
import { type DeferrableKind, isDeferred, onlyAgentsLeft } from '../deferral.ts'
import type { NextPlanBuilder, Plan } from '../plan.ts'

export function deferRollout(
  plan: Plan,
  kind: DeferrableKind,
  number: number,
  buildNextPlan: NextPlanBuilder,
): Plan | null {
  const { rollout, errand: commandRollout } = plan
  const [agent] = onlyAgentsLeft(plan, kind)
  if (agent === undefined || isDeferred(plan, kind)) return null

  if (kind === 'settings') {
    return rollout?.number === number
      ? buildNextPlan({ rollout: { ...rollout, isDeferred: true } }, agent)
      : null
  }
  return commandRollout?.number === number
    ? buildNextPlan({ errand: { ...commandRollout, isDeferred: true } }, agent)
    : null
}
