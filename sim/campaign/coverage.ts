/**
 * Counts, for each rule of docs/protocol.md, the schedules that checked it in full. Without a minimum, an exemption
 * could grow until it excuses every schedule, and the campaign would still pass.
 */
import { uncheckedCounter } from '../engine/counters.ts'

interface Rule {
  readonly rule: number
  /** A schedule exercises the rule if one of these events occurs. */
  readonly events: readonly string[]
  /**
   * How many schedules per thousand exercise the rule without a skipped check, as measured with
   * `npm run sim -- --seeds 3000 --from 101414816338`.
   */
  readonly perMille: number
}

const RULES: readonly Rule[] = [
  { rule: 1, events: ['bootstraps'], perMille: 884 },
  { rule: 2, events: ['leaders'], perMille: 914 },
  { rule: 3, events: ['plans certified'], perMille: 960 },
  { rule: 4, events: ['datastores made'], perMille: 729 },
  { rule: 5, events: ['joining nodes'], perMille: 403 },
  {
    rule: 6,
    events: ['systems rebooted', 'k3s restarts', 'guarded commands begun', 'ordered commands begun'],
    perMille: 299,
  },
  { rule: 7, events: ['systems rebooted'], perMille: 121 },
  { rule: 9, events: ['plans certified'], perMille: 960 },
  { rule: 10, events: ['shunned'], perMille: 22 },
  { rule: 11, events: ['boots'], perMille: 868 },
  { rule: 12, events: ['addresses taken'], perMille: 188 },
  { rule: 13, events: ['manifests replaced'], perMille: 61 },
  { rule: 14, events: ['machines marked as failed'], perMille: 43 },
  { rule: 15, events: ['machines powered off'], perMille: 49 },
  { rule: 16, events: ['plans certified'], perMille: 960 },
  { rule: 17, events: ['failed serving checks', 'only servers isolated by their image'], perMille: 11 },
  { rule: 27, events: ['sealed settings decrypted'], perMille: 148 },
  { rule: 28, events: ['ready pods evicted'], perMille: 20 },
  // This rate is an estimate from the first 400 of those seeds.
  { rule: 32, events: ['rollouts deferred'], perMille: 10 },
]

/** Smaller campaigns have no minimum, because chance decides what they cover. */
const SCHEDULES_MIN = 100

export interface Coverage {
  readonly rule: number
  readonly exercised: number
  readonly inFull: number
  readonly minimum: number
}

type Counts = ReadonlyMap<string, number>

const PREFIX = 'coverage of rule '
const exercisedCounter = (rule: number): string => `${PREFIX}${rule}: exercised`
const inFullCounter = (rule: number): string => `${PREFIX}${rule}: in full`

export const isCoverageCounter = (name: string): boolean => name.startsWith(PREFIX)

/** Returns the campaign's counters to which a run with these counts adds one. */
export function coverageCounters(counts: Counts): string[] {
  return RULES.flatMap(({ rule, events }) => {
    if (!events.some((event) => counts.has(event))) return []
    const isPartial = counts.has(uncheckedCounter(rule)) || counts.has(uncheckedCounter('all'))
    return isPartial ? [exercisedCounter(rule)] : [exercisedCounter(rule), inFullCounter(rule)]
  })
}

/** What a campaign ran: the corpus alone, or this number of generated schedules. */
export type Scope = 'corpus' | number

/** Allows a campaign four standard deviations below the measured rate, but no less than a third of that rate. */
function minimumOf(perMille: number, scope: Scope): number {
  // A small campaign can miss a rare rule by chance, so the corpus must check every rule.
  if (scope === 'corpus') return 1
  if (scope < SCHEDULES_MIN) return 0
  const expected = (perMille * scope) / 1_000
  const deviation = Math.sqrt(expected * (1 - perMille / 1_000))
  return Math.floor(Math.max(expected - 4 * deviation, expected / 3))
}

export const coverageOf = (totals: Counts, scope: Scope): Coverage[] =>
  RULES.map(({ rule, perMille }) => ({
    rule,
    exercised: totals.get(exercisedCounter(rule)) ?? 0,
    inFull: totals.get(inFullCounter(rule)) ?? 0,
    minimum: minimumOf(perMille, scope),
  }))
