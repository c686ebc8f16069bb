/** Runs many schedules, and summarises their events and violations. */
import { isDeepStrictEqual } from 'node:util'
import { ENOUGH_SEEDS } from '../engine/counters.ts'
import { type Result, runSchedule } from '../engine/run-schedule.ts'
import type { Schedule } from '../engine/schedule.ts'
import { type Coverage, coverageCounters, coverageOf, isCoverageCounter, type Scope } from './coverage.ts'

export interface ReplayableSchedule {
  readonly schedule: Schedule
  readonly replay: string
  /** The exemptions with which the run must end. */
  readonly exemptions?: readonly string[]
}

export interface Summary {
  readonly schedules: number
  readonly virtualHours: number
  readonly seconds: number
  /** Steps per second of CPU time. */
  readonly stepsPerSecond: number
  readonly readyAfterCalmMs: { readonly median: number | null; readonly most: number | null }
  readonly counters: Readonly<Record<string, number>>
  readonly coverage: readonly Coverage[]
  readonly violations: readonly string[]
}

export interface CampaignOptions {
  readonly first: boolean
  /** One in this many schedules runs twice, to compare the digests. */
  readonly rerunEvery: number
}

/** A worker's results, as plain data that can be passed between threads. */
export interface Tally {
  readonly schedules: number
  readonly steps: number
  readonly cpuMs: number
  readonly virtualMs: number
  readonly counts: ReadonlyMap<string, number>
  readonly readyMs: readonly number[]
  readonly failures: readonly Failure[]
}

export interface Failure {
  readonly text: string
  /** Null if no single run violates a rule. */
  readonly schedule: Schedule | null
}

export async function tallyOf(
  schedules: Iterable<ReplayableSchedule>,
  { first, rerunEvery }: CampaignOptions,
): Promise<Tally> {
  const counts = new Map<string, number>()
  const failures: Failure[] = []
  const readyMs: number[] = []
  let count = 0
  let steps = 0
  let virtualMs = 0
  const before = process.threadCpuUsage()
  const add = (name: string, n: number): void => {
    counts.set(name, (counts.get(name) ?? 0) + n)
  }
  for (const { schedule, replay, exemptions } of schedules) {
    if (first && failures.length > 0) break
    count += 1
    const result = await runGuarded(schedule)
    if (result instanceof Error) {
      failures.push({ text: `seed ${schedule.seed}: the core threw: ${result.stack}\n  ${replay}`, schedule })
      continue
    }
    if (result.violation !== null) {
      failures.push({ text: `${verdict(schedule.seed, result)}\n  ${replay}`, schedule })
    } else if (exemptions !== undefined && !isDeepStrictEqual(result.exemptions, exemptions.toSorted())) {
      const text = `the exemptions are ${JSON.stringify(result.exemptions)}, not ${JSON.stringify(exemptions)}`
      failures.push({ text: `${text}\n  ${replay}`, schedule: null })
    }
    if (count % rerunEvery === 0 && (await runSchedule(schedule)).digest !== result.digest) {
      failures.push({ text: `seed ${schedule.seed}: two runs differ\n  ${replay}`, schedule: null })
    }
    steps += result.steps
    virtualMs += result.virtualMs
    for (const [name, n] of result.counts) add(name, n)
    for (const name of coverageCounters(result.counts)) add(name, 1)
    if (result.exemptions.length > 0) add('exempt seeds', 1)
    for (const reason of result.exemptions) add(`exemption: ${reason}`, 1)
    if (schedule.crypto === 'real') add('seeds with real cryptography', 1)
    if (schedule.encoded) add('seeds with real encoding', 1)
    if (result.readyAt === null) continue
    add('seeds that ended ready', 1)
    readyMs.push(result.readyAt - schedule.calmAt)
  }
  const { user, system } = process.threadCpuUsage(before)
  const cpuMs = (user + system) / 1_000
  return { schedules: count, steps, cpuMs, virtualMs, counts, readyMs, failures }
}

/**
 * Merges the tallies. The campaign fails if a required counter is still zero, or if too few schedules checked a rule in
 * full.
 */
export function summaryOf(
  tallies: readonly Tally[],
  seconds: number,
  required: readonly string[],
  scope: Scope = 0,
): Summary {
  const totals = new Map<string, number>()
  for (const { counts } of tallies) {
    for (const [name, n] of counts) totals.set(name, (totals.get(name) ?? 0) + n)
  }
  const sum = (of: (tally: Tally) => number): number => tallies.reduce((all, tally) => all + of(tally), 0)
  const violations = tallies.flatMap(({ failures }) => failures.map(({ text }) => text))
  const count = sum(({ schedules }) => schedules)
  if (count >= ENOUGH_SEEDS) {
    for (const name of required) {
      if ((totals.get(name) ?? 0) === 0) violations.push(`nothing proven: no ${name} in ${count} seeds`)
    }
  }
  const coverage = coverageOf(totals, scope)
  for (const { rule, inFull, minimum } of coverage) {
    if (inFull < minimum)
      violations.push(
        `too little proven: ${inFull} schedules checked rule ${rule} in full, and the minimum is ${minimum}`,
      )
  }
  const counters = [...totals].filter(([name]) => !isCoverageCounter(name))
  const readyMs = tallies.flatMap((tally) => tally.readyMs).sort((a, b) => a - b)
  return {
    schedules: count,
    virtualHours: sum(({ virtualMs }) => virtualMs) / 3_600_000,
    seconds,
    stepsPerSecond: Math.round((1_000 * sum(({ steps }) => steps)) / sum(({ cpuMs }) => cpuMs)),
    readyAfterCalmMs: { median: readyMs[readyMs.length >> 1] ?? null, most: readyMs.at(-1) ?? null },
    counters: Object.fromEntries(counters.sort(([a], [b]) => (a < b ? -1 : 1))),
    coverage,
    violations,
  }
}

async function runGuarded(schedule: Schedule): Promise<Result | Error> {
  try {
    return await runSchedule(schedule)
  } catch (error) {
    return error instanceof Error ? error : new Error(String(error))
  }
}

export function verdict(seed: number, { violation, exemptions, digest, steps, virtualMs }: Result): string {
  if (violation !== null) {
    return `seed ${seed}: rule ${violation.rule} broke after ${violation.at / 1000} s: ${violation.message}`
  }
  const excused = exemptions.length === 0 ? '' : ` (exempt: ${exemptions.join('; ')})`
  return `seed ${seed}: fine${excused}, ${steps} steps, ${virtualMs / 1000} s, digest ${digest}`
}

export function print(summary: Summary): void {
  const { schedules, virtualHours, seconds, stepsPerSecond, readyAfterCalmMs, counters, violations } = summary
  console.log(
    `${schedules} schedules, ${virtualHours.toFixed(1)} virtual hours in ${seconds.toFixed(1)} s, ${stepsPerSecond} steps/s and core`,
  )
  for (const [name, count] of Object.entries(counters)) console.log(`  ${name.padEnd(64)} ${count}`)
  console.log(
    `ready after the last fault: median ${readyAfterCalmMs.median} ms, most ${readyAfterCalmMs.most} ms`,
  )
  for (const { rule, exercised, inFull, minimum } of summary.coverage) {
    const required = minimum > 0 ? ` (minimum ${minimum})` : ''
    console.log(
      `rule ${String(rule).padStart(2)}: ${exercised} schedules exercised it, ${inFull} checked it in full${required}`,
    )
  }
  for (const failure of violations) console.log(failure)
  console.log(violations.length === 0 ? 'no violation' : `${violations.length} violations`)
}
