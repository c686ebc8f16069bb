/**
 * Counts, for each rule of docs/protocol.md, the schedules that checked it in full. Without a minimum, an exemption
 * could grow until it excuses every schedule, and the campaign would still pass.
 */
import { uncheckedCounter } from '../engine/counters.ts'

interface Rule {
  readonly rule: number
  /** A schedule exercises the rule if one of these events occurs. */
  readonly events: readonly string[]
  /** The minimum number of schedules per thousand that exercise the rule, and in which no oracle skips a check of it. */
  readonly perMille: number
}

const RULES: readonly Rule[] = [
  { rule: 1, events: ['bootstraps'], perMille: 700 },
  { rule: 2, events: ['leaders'], perMille: 750 },
  { rule: 3, events: ['plans certified'], perMille: 750 },
  { rule: 4, events: ['datastores made'], perMille: 450 },
  { rule: 5, events: ['joining nodes'], perMille: 200 },
  {
    rule: 6,
    events: ['systems rebooted', 'k3s restarts', 'guarded commands begun', 'ordered commands begun'],
    perMille: 130,
  },
  { rule: 7, events: ['systems rebooted'], perMille: 50 },
  { rule: 9, events: ['plans certified'], perMille: 750 },
  { rule: 10, events: ['shunned'], perMille: 5 },
  { rule: 11, events: ['boots'], perMille: 650 },
  { rule: 12, events: ['addresses taken'], perMille: 80 },
  { rule: 13, events: ['manifests replaced'], perMille: 3 },
  { rule: 14, events: ['machines marked as failed'], perMille: 15 },
  { rule: 15, events: ['machines powered off'], perMille: 9 },
  { rule: 16, events: ['plans certified'], perMille: 600 },
  { rule: 17, events: ['failed serving checks', 'only servers isolated by their image'], perMille: 1 },
  { rule: 27, events: ['sealed settings decrypted'], perMille: 9 },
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

/** A small campaign can miss a rare rule by chance, so the corpus must check every rule. */
function minimumOf(perMille: number, scope: Scope): number {
  if (scope === 'corpus') return 1
  return scope < SCHEDULES_MIN ? 0 : Math.floor((perMille * scope) / 1_000)
}

export const coverageOf = (totals: Counts, scope: Scope): Coverage[] =>
  RULES.map(({ rule, perMille }) => ({
    rule,
    exercised: totals.get(exercisedCounter(rule)) ?? 0,
    inFull: totals.get(inFullCounter(rule)) ?? 0,
    minimum: minimumOf(perMille, scope),
  }))
