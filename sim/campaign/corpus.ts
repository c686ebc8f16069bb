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
const entrySchema = z.union([
  z.strictObject({ found, schedule: z.custom<Schedule>(hasMachines) }),
  z.strictObject({ found, scenario: z.custom<Scenario>(hasMachines) }),
])

export interface CorpusEntry {
  readonly name: string
  readonly schedule: Schedule
}

const directory = fileURLToPath(new URL('../corpus/', import.meta.url))

export const readCorpus = (): CorpusEntry[] =>
  readdirSync(directory)
    .filter((file) => file.endsWith('.json'))
    .sort()
    .map((file) => readEntry(`${directory}${file}`, file.slice(0, -'.json'.length)))

export function readEntry(path: string, name: string): CorpusEntry {
  const entry = entrySchema.parse(JSON.parse(readFileSync(path, 'utf8')))
  return { name, schedule: 'scenario' in entry ? scheduleOf(entry.scenario) : entry.schedule }
}
