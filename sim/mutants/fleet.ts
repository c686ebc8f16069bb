/** Planted bugs in the decisions of `muster sites apply` and `muster app rollback`. */
import type { VIOLATIONS } from '../fleet/violations.ts'
import type { Mutant } from './mutant.ts'

export interface FleetMutant extends Mutant {
  /** The violation that the simulation must report. */
  readonly effect: keyof typeof VIOLATIONS
}

const CORE = '../features/fleet/core'

export const fleetMutants: readonly FleetMutant[] = [
  {
    name: 'fleet: a repeated run takes the faults of its own release for old ones',
    effect: 'spreads',
    file: `${CORE}/baseline.ts`,
    from: 'const [firstList = currentFaultIds, ...otherLists] = earlierLists',
    to: 'const [firstList, ...otherLists] = [currentFaultIds]',
  },
  {
    name: 'fleet: a second bad version replaces the faults that were recorded before the first',
    effect: 'spreads',
    file: `${CORE}/baseline.ts`,
    from: 'unrecordedParts.includes(part) ? [] : faultsBefore(record, part)',
    to: 'pending.includes(part) ? null : unrecordedParts.includes(part) ? [] : faultsBefore(record, part)',
  },
  {
    name: 'fleet: a pilot that the release has taken offline is skipped',
    effect: 'spreads',
    file: `${CORE}/wave.ts`,
    from: 'lostSites.length > 0 && !rules.isLast',
    to: 'false',
  },
  {
    name: 'fleet: a repeated run skips the sites of a later wave that the release has cut off',
    effect: 'spreads',
    file: `${CORE}/wave.ts`,
    from: 'failures.length + cutOffSites.length <= allowedCount',
    to: 'true',
  },
  {
    name: 'fleet: a closed shop counts as cut off by the release',
    effect: 'stuck',
    file: `${CORE}/wave.ts`,
    from: ' && unconfirmedSites.includes(siteKey(site))',
    to: '',
  },
  {
    name: 'fleet: the image goes to later waves while the pilots wait for their window',
    effect: 'spreads',
    file: `${CORE}/wave.ts`,
    from: 'if (rules.holdsImage)',
    to: 'if (false)',
  },
  {
    name: 'fleet: unknown readiness before the release counts as an old fault',
    effect: 'spreads',
    file: `${CORE}/baseline.ts`,
    from: "faults.filter(({ kind }) => kind !== 'unknown')",
    to: 'faults',
  },
  {
    name: 'fleet: a shop that closes before its change keeps its mark',
    effect: 'stuck',
    file: `${CORE}/wave.ts`,
    from: "site.phase === 'offline' ? !mayBeCutOff(site, rules) :",
    to: '!mayBeCutOff(site, rules) &&',
  },
  {
    name: 'fleet: a wave passes without a soak',
    effect: 'spreads',
    file: `${CORE}/soak.ts`,
    from: "steadyMs >= rules.soakMs ? 'passed' : 'soaking'",
    to: "'passed'",
  },
  {
    name: 'fleet: a fault that is older than the release fails the wave',
    effect: 'stuck',
    file: `${CORE}/site-state.ts`,
    from: 'baseline?.oldFaultIds ?? []',
    to: '[]',
  },
  {
    name: 'fleet: a wave ignores its allowance of failed sites',
    effect: 'stuck',
    file: `${CORE}/wave.ts`,
    from: 'if (failures.length > allowedCount)',
    to: 'if (failures.length > 0)',
  },
  {
    name: 'fleet: a release is never recorded as passed',
    effect: 'stuck',
    file: `${CORE}/wave.ts`,
    from: 'if (record === undefined) return new Map()',
    to: 'return new Map()',
  },
  {
    name: 'fleet names: a mistyped entry becomes a site of its own',
    effect: 'mistyped',
    file: '../features/fleet/cli/layout.ts',
    from: '[...selectors, ...groups.values()]',
    to: '[...selectors, ...groups.values(), entries]',
  },
  {
    name: 'fleet names: a mistyped member of a group is only skipped',
    effect: 'mistyped',
    file: '../features/fleet/cli/layout.ts',
    from: '  checkGroupMembers(groups, contexts, reader)',
    to: '',
  },
  {
    name: 'fleet names: a mistyped site of a wave is only skipped',
    effect: 'mistyped',
    file: '../features/fleet/cli/layout.ts',
    from: '  checkWaveMembers(groups, contexts, reader)',
    to: '',
  },
  {
    name: 'fleet names: a site cannot be named before it has a context',
    effect: 'rejected',
    file: '../features/fleet/cli/layout.ts',
    from: 'Object.hasOwn(file.fleet.sites, name)',
    to: 'false',
  },
  {
    name: 'fleet access: sites that refuse the key are forgotten after the preview',
    effect: 'misreported',
    file: '../features/fleet/cli/waves.ts',
    from: '[...this.#states.values()]',
    to: 'this.#statesIn(this.#waves)',
  },
  {
    name: 'fleet access: sites that refuse the key halt the release',
    effect: 'stuck',
    file: '../features/fleet/cli/waves.ts',
    from: '!isInaccessible(this.stateOf(site))',
    to: 'true',
  },
  {
    name: 'app rollback: the running version is skipped for its short recorded time',
    effect: 'downgraded',
    file: '../features/apps/core/outcomes.ts',
    from: 'stillRunningVersion(versions, readiness)',
    to: 'undefined',
  },
  {
    name: 'app rollback: the running version is chosen although it crashes',
    effect: 'unrepaired',
    file: '../features/apps/core/outcomes.ts',
    from: ' && candidates.includes(runningVersion)',
    to: '',
  },
]
