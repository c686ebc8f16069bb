/** Counts the injected faults and their effects, so that a run fails if a fault was missing or had no effect. */

import type { Ledger } from './ledger.ts'
import type { RuleChecker } from './rule-checker.ts'
import { FAULTS, type NemesisFault } from './schedule.ts'

export interface InjectedFaults {
  readonly faults: ReadonlyMap<NemesisFault, number>
  /** The skipped faults, each with the reason. */
  readonly leftOut: ReadonlyMap<NemesisFault, string>
}

/** The number of times that each log event occurred before the first fault. */
export type Baseline = ReadonlyMap<string, number>

/** Events that the faults must cause. */
const EXPECTED_EVENTS: Readonly<Record<string, string>> = {
  'node.started': 'daemons started again',
  'leader.elected': 'leaders elected',
  'datastore.started': 'etcd started again',
  'datastore.adopted': 'running etcd found again',
  'problem.appeared node.silent': 'silences noticed',
  'node.joining': 'newcomers admitted after a wipe',
}

/** Only a wipe reliably causes these events. Other outages may be too short to detect. */
const WIPE_EVENTS: ReadonlySet<string> = new Set(['node.joining', 'problem.appeared node.silent'])

export const baselineOf = (checker: RuleChecker): Baseline =>
  new Map(Object.keys(EXPECTED_EVENTS).map((event) => [event, checker.count(event)]))

/** Returns the counts in the order in which they are printed. */
export function countsOf(
  { faults, leftOut }: InjectedFaults,
  checker: RuleChecker,
  baseline: Baseline,
  ledger: Ledger,
): Map<string, number> {
  const counts = new Map<string, number>()
  for (const kind of FAULTS) if (!leftOut.has(kind)) counts.set(kind, faults.get(kind) ?? 0)
  for (const [event, name] of Object.entries(EXPECTED_EVENTS)) {
    if (leftOut.has('wipe') && WIPE_EVENTS.has(event)) continue
    counts.set(name, checker.count(event) - (baseline.get(event) ?? 0))
  }
  const { acknowledged, failed, reads } = ledger.counts
  counts.set('writes acknowledged', acknowledged)
  counts.set('writes without an answer', failed)
  counts.set('reads', reads)
  return counts
}

/** Lists the events that never occurred. A valid run has none. */
export const zeroCounts = (counts: ReadonlyMap<string, number>): string[] =>
  [...counts].filter(([, count]) => count <= 0).map(([name]) => name)
