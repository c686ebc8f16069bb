/** The planted bugs of the format level: rule 16. */
import type { Mutant } from './mutant.ts'

export const levelMutants: readonly Mutant[] = [
  {
    seedKind: 'mixed',
    name: 'level: the format level is raised although a member does not support it',
    file: 'membership/level-checks.ts',
    from: 'if (olderMembers.length === 0) return null\n\n  return refusedAnswer(\n    `muster on',
    to: 'if (olderMembers.length >= 0) return null\n\n  return refusedAnswer(\n    `muster on',
  },
  {
    seedKind: 'mixed',
    name: 'level: a cluster with an older initial member starts at the new level',
    file: 'consensus/level.ts',
    from: 'memberLevel ?? FIRST_LEVEL',
    to: 'MAX_FORMAT_LEVEL',
  },
  {
    seedKind: 'mixed',
    name: 'level: a power cut loses the levels of the initial members',
    file: 'node.ts',
    from: 'new Map(startInfo.bootstrapLevels)',
    to: 'new Map()',
  },
  {
    seedKind: 'mixed',
    name: 'level: every new leader raises the format level',
    file: 'consensus/roles.ts',
    from: 'mustChooseLevel: committed.index === 0',
    to: 'mustChooseLevel: true',
  },
  {
    seedKind: 'mixed',
    name: 'level: the format level of the stored state ignores an uncommitted entry',
    file: 'state.ts',
    from: 'committed, voting.accepted, consent',
    to: 'committed, consent',
  },
  {
    seedKind: 'mixed',
    name: 'level: the genesis contains fields of a newer format level',
    file: 'bootstrap/proposal.ts',
    from: 'settingsAtLevel(FIRST_LEVEL, cluster)',
    to: 'cluster',
  },
  {
    seedKind: 'mixed',
    name: 'level: a new field is written before the format level is raised',
    file: 'plan/changes.ts',
    from: "isVersionChanged && supportsField(plan, 'plan.history.version')",
    to: 'isVersionChanged',
  },
  {
    seedKind: 'mixed',
    name: 'level: raising does not migrate old fields',
    file: 'plan/changes/level.ts',
    from: '...fromOldPlan(plan), level',
    to: '...plan, level',
  },
  {
    seedKind: 'mixed',
    name: 'level: raising loses failover_after',
    file: 'old-formats/settings.ts',
    from: '...(failoverAfterMs !== undefined && { failoverAfterMs }),',
    to: '',
  },
  {
    seedKind: 'mixed',
    name: 'level: an older machine is admitted',
    file: 'plan/changes/admission.ts',
    from: 'record.rules < level',
    to: 'false',
    also: { file: 'gossip/release-compatibility.ts', from: ' && !isBelowLevel(state, from)', to: '' },
  },
]
