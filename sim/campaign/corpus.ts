/** Schedules that once exposed a bug. A seed number would not do, because its schedule changes with the generator. */
import { readdirSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import * as z from 'zod'
import { type Scenario, scheduleOf } from '../engine/scenario.ts'
import type { Schedule } from '../engine/schedule.ts'

const hasMachines = (value: unknown): boolean =>
  typeof value === 'object' && value !== null && 'machines' in value

/** A description of the bug that the schedule exposed. */
const found = z.string().min(1)
/** The exemptions with which the run must end, so that a new bug cannot pass as an exempt run. */
const exemptions = z.array(z.string()).default([])
const entrySchema = z.union([
  z.strictObject({ found, exemptions, schedule: z.custom<Schedule>(hasMachines) }),
  z.strictObject({ found, exemptions, scenario: z.custom<Scenario>(hasMachines) }),
])

export interface CorpusEntry {
  readonly name: string
  readonly schedule: Schedule
  readonly exemptions: readonly string[]
}

const directory = fileURLToPath(new URL('../corpus/', import.meta.url))

export const readCorpus = (): CorpusEntry[] =>
  readdirSync(directory)
    .filter((file) => file.endsWith('.json'))
    .sort()
    .map((file) => readEntry(`${directory}${file}`, file.slice(0, -'.json'.length)))

export function readEntry(path: string, name: string): CorpusEntry {
  const entry = entrySchema.parse(JSON.parse(readFileSync(path, 'utf8')))
  const schedule = 'scenario' in entry ? scheduleOf(entry.scenario) : entry.schedule
  return { name, schedule, exemptions: entry.exemptions }
}
