/** The planted bugs of the format level: rule 16. */
import type { Mutant } from './mutant.ts'

export const levelMutants: readonly Mutant[] = [
  {
    seedKind: 'mixed',
    name: 'level: the format level is raised although a member does not support it',
    file: 'membership/level-checks.ts',
    from: 'record.rules < level',
    to: 'false',
    also: { file: 'gossip/release-compatibility.ts', from: '!isTooOld(state, record) && ', to: '' },
  },
  {
    seedKind: 'mixed',
    name: 'level: the leader never raises the format level',
    file: 'node.ts',
    from: '  tickLevelRaise(step)\n',
    to: '',
  },
  {
    seedKind: 'mixed',
    name: 'level: the leader raises the format level although a fallback slot may be too old',
    file: 'level-raise.ts',
    from: '(status.os?.levels?.fallback ?? 0) >= BASE_FORMAT_LEVEL',
    to: 'true',
  },
  {
    seedKind: 'mixed',
    name: 'level: a new cluster starts at the first format level',
    file: 'consensus/roles.ts',
    from: 'if (isFirstEntry)',
    to: 'if (false)',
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
    also: { file: 'gossip/release-compatibility.ts', from: '!isTooOld(state, record) && ', to: '' },
  },
]
