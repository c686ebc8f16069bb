import { LEVEL, levelNeeded, levelOf } from '../base/levels.ts'
import type { Step } from '../base/step.ts'
import { recordOf } from '../gossip/gossip.ts'
import { toOldSettings } from '../old-formats/settings.ts'
import { type Plan, settingsOf } from '../plan/plan.ts'
import type { Leadership } from './roles.ts'

/** So long the first leader waits for the founders' records. A founder that comes later may have been updated since. */
const FOUNDERS_KNOWN_MS = 60_000

/** A cluster that only this release founded begins at its level, nearly always in its first entry. */
export function raiseNewCluster({ state, now }: Step, leadership: Leadership, plan: Plan): void {
  if (!leadership.isFirst) return
  const levels = plan.members.map(({ id }) => recordOf(state, id)?.rules)
  const isMixed = levels.some((level) => level !== undefined && level < LEVEL)
  if (isMixed || levelOf(plan) === LEVEL || now - leadership.since > FOUNDERS_KNOWN_MS)
    leadership.isFirst = false
  if (!leadership.isFirst || levels.includes(undefined)) return
  leadership.isFirst = false
  // The genesis had no place for these settings.
  const later = Object.entries(toOldSettings(state.settings.cluster)).filter(
    ([name, value]) => name !== 'k3s' && levelNeeded('settings', { [name]: value }) > levelOf(plan),
  )
  // It goes before any newcomer, which may be older.
  leadership.queue.unshift({
    kind: 'level',
    level: LEVEL,
    settings: { ...settingsOf(plan), ...Object.fromEntries(later) },
  })
}
