/** Schedules that once exposed a bug. They are stored in full, because a seed's schedule changes with the generator. */
import { readdirSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import * as z from 'zod'
import type { Schedule } from '../engine/schedule.ts'

const entrySchema = z.strictObject({
  /** The bug that the schedule finds. */
  found: z.string().min(1),
  schedule: z.custom<Schedule>((value) => typeof value === 'object' && value !== null && 'seed' in value),
})

export interface CorpusEntry extends z.infer<typeof entrySchema> {
  readonly name: string
}

const directory = fileURLToPath(new URL('../corpus/', import.meta.url))

export const readCorpus = (): CorpusEntry[] =>
  readdirSync(directory)
    .filter((file) => file.endsWith('.json'))
    .sort()
    .map((file) => readEntry(`${directory}${file}`, file.slice(0, -'.json'.length)))

export const readEntry = (path: string, name: string): CorpusEntry => ({
  name,
  ...entrySchema.parse(JSON.parse(readFileSync(path, 'utf8'))),
})
