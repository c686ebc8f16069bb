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

export const resetIdInReason = (reason: string | null | undefined): string | undefined =>
  /^factory reset ([0-9a-f]{8})/.exec(reason ?? '')?.[1]

const convertedPlans = new WeakMap<Plan, Plan>()

/**
 * Converts cluster state of format level 15 to the current fields. The result has a different hash than the signed
 * original, so use it only for reading, or when raising the format level.
 */
export function fromOldPlan(plan: Plan): Plan {
  if (levelOf(plan) > FIRST_LEVEL) return plan

  const converted = convertedPlans.get(plan) ?? withCurrentFields(plan)
  convertedPlans.set(plan, converted)
  return converted
}

function withCurrentFields(plan: Plan): Plan {
  const { act: lock, rollout, history } = plan

  const withResetId = <T extends { readonly why: string }>(removal: T, id: NodeId): T => {
    const resetId = resetIdInReason(history.findLast(({ node, by }) => node === id && by !== null)?.by?.why)
    return removal.why === 'removed' && resetId !== undefined ? { ...removal, reset: resetId } : removal
  }

  return {
    ...plan,
    settings: fromOldSettings(plan.settings),
    rollout: rollout && {
      ...rollout,
      before: rollout.before && fromOldRevision(rollout.before),
      left: rollout.left.map(fromOldRevision),
    },
    act: lock?.kind === 'remove' ? withResetId(lock, lock.node) : lock,
    departed: plan.departed.map((departure) => withResetId(departure, departure.id)),
    history: history.map(withVersion),
  }
}

const fromOldRevision = <T extends Revision>(revision: T): T => ({
  ...revision,
  settings: fromOldKubernetes(revision.settings),
})

function withVersion(entry: Plan['history'][number]): Plan['history'][number] {
  const version = /^changed: [^;]*distribution\.version to (v[^\s,;]{1,63})/.exec(entry.by?.why ?? '')?.[1]
  return entry.cause === 'configured' && version !== undefined ? { ...entry, version } : entry
}

/** Returns the cluster settings in the current format, whatever the plan's format level. */
export const settingsOf = (plan: Plan): ClusterSettings => fromOldPlan(plan).settings
