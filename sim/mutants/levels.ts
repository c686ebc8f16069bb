/** The planted bugs of the format level: rule 16. */
import type { Mutant } from './mutant.ts'

export const levelMutants: readonly Mutant[] = [
  {
    plays: 'mixed',
    name: 'level: it rises while a member is older',
    file: 'membership/level-checks.ts',
    from: 'if (older.length === 0) return null\n  return no(`muster on',
    to: 'if (older.length >= 0) return null\n  return no(`muster on',
  },
  {
    plays: 'mixed',
    name: 'level: a cluster with an older founder begins at the new one',
    file: 'consensus/level.ts',
    from: 'known ?? FIRST_LEVEL',
    to: 'LEVEL',
  },
  {
    plays: 'mixed',
    name: 'level: a power cut loses the levels of the founders',
    file: 'node.ts',
    from: 'new Map(given.bootstrapLevels)',
    to: 'new Map()',
  },
  {
    plays: 'mixed',
    name: 'level: any new leader raises it',
    file: 'consensus/roles.ts',
    from: 'isFirst: certified.index === 0',
    to: 'isFirst: true',
  },
  {
    plays: 'mixed',
    name: 'level: a state with only a signed entry looks old',
    file: 'state.ts',
    from: 'certified, voting.accepted, consent',
    to: 'certified, consent',
  },
  {
    plays: 'mixed',
    name: 'level: a genesis has new fields',
    file: 'bootstrap/proposal.ts',
    from: 'settingsAt(FIRST_LEVEL, state.settings.cluster)',
    to: 'state.settings.cluster',
  },
  {
    plays: 'mixed',
    name: 'level: a new field is written before it rises',
    file: 'plan/changes.ts',
    from: "isNew && has(plan, 'plan.history.version')",
    to: 'isNew',
  },
  {
    plays: 'mixed',
    name: 'level: raising leaves the facts where they were',
    file: 'plan/changes/level.ts',
    from: '...fromOldPlan(plan), level',
    to: '...plan, level',
  },
  {
    plays: 'mixed',
    name: 'level: raising loses failover_after',
    file: 'old-formats/settings.ts',
    from: '...(failoverAfterMs !== undefined && { failoverAfterMs }),',
    to: '',
  },
  {
    plays: 'mixed',
    name: 'level: an older machine is admitted',
    file: 'plan/changes/admission.ts',
    from: 'record.rules < level',
    to: 'false',
    also: { file: 'gossip/release-compatibility.ts', from: ' && !isBelowLevel(state, from)', to: '' },
  },
]
