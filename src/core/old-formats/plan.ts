/**
 * Reads cluster state of format level 15. That level has no fields for a factory reset's ID or an upgrade's target
 * version, so both are parsed from the text of history entries, and are lost when those entries expire.
 */
import type { NodeId } from '../base/ids.ts'
import { FIRST_LEVEL, levelOf } from '../base/levels.ts'
import type { ClusterSettings } from '../base/settings.ts'
import type { Plan } from '../plan/plan.ts'
import type { Revision } from '../plan/settings-rollout.ts'
import { fromOldKubernetes, fromOldSettings } from './settings.ts'

export const oldResetReason = (mark: string): string => `factory reset ${mark}`

export const markInReason = (why: string | null | undefined): string | undefined =>
  /^factory reset ([0-9a-f]{8})/.exec(why ?? '')?.[1]

const read = new WeakMap<Plan, Plan>()

/**
 * Converts cluster state of format level 15 to the current fields. The result has a different hash than the signed
 * original, so use it only for reading, or when raising the format level.
 */
export function fromOldPlan(plan: Plan): Plan {
  if (levelOf(plan) > FIRST_LEVEL) return plan
  const known = read.get(plan) ?? withFields(plan)
  read.set(plan, known)
  return known
}

function withFields(plan: Plan): Plan {
  const { act, rollout, history } = plan

  const withMark = <T extends { readonly why: string }>(removal: T, id: NodeId): T => {
    const reset = markInReason(history.findLast(({ node, by }) => node === id && by !== null)?.by?.why)
    return removal.why === 'removed' && reset !== undefined ? { ...removal, reset } : removal
  }

  return {
    ...plan,
    settings: fromOldSettings(plan.settings),
    rollout: rollout && {
      ...rollout,
      before: rollout.before && fromOldRevision(rollout.before),
      left: rollout.left.map(fromOldRevision),
    },
    act: act?.kind === 'remove' ? withMark(act, act.node) : act,
    departed: plan.departed.map((left) => withMark(left, left.id)),
    history: history.map(withVersion),
  }
}

const fromOldRevision = <T extends Revision>(revision: T): T => ({
  ...revision,
  settings: fromOldKubernetes(revision.settings),
})

function withVersion(line: Plan['history'][number]): Plan['history'][number] {
  const version = /^changed: [^;]*distribution\.version to (v[^\s,;]{1,63})/.exec(line.by?.why ?? '')?.[1]
  return line.cause === 'configured' && version !== undefined ? { ...line, version } : line
}

/** Returns the cluster settings in the current format, whatever the plan's format level. */
export const settingsOf = (plan: Plan): ClusterSettings => fromOldPlan(plan).settings
