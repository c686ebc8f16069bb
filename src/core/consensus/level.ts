/**
 * Sets the format level of a new cluster (rule 16 of docs/protocol.md). The genesis always has the first level, so that
 * every release recognises the cluster. The first log entry then sets the level that all supported releases have.
 */
import { BASE_FORMAT_LEVEL, FIRST_LEVEL, requiredFormatLevel, stripFieldsAboveLevel } from '../base/levels.ts'
import { settingsOf } from '../old-formats/plan.ts'
import { toOldSettings } from '../old-formats/settings.ts'
import type { PlanChange } from '../plan/change-schema.ts'
import type { Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'

/** Builds the first change of a new cluster. It adds the settings that the genesis cannot store, from this node's files. */
export function initialLevelChange({ settings }: NodeState, plan: Plan): PlanChange['what'] {
  const configured = stripFieldsAboveLevel(BASE_FORMAT_LEVEL, 'settings', toOldSettings(settings.cluster))
  const newerSettings = Object.entries(configured).filter(
    ([name, value]) => name !== 'k3s' && requiredFormatLevel('settings', { [name]: value }) > FIRST_LEVEL,
  )

  return {
    kind: 'level',
    level: BASE_FORMAT_LEVEL,
    settings: { ...settingsOf(plan), ...Object.fromEntries(newerSettings) },
  }
}
