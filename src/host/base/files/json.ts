/** Parses JSON text and files that may be invalid. */
import { existsSync, readFileSync } from 'node:fs'
import type { ZodType } from 'zod'

/** Parses untrusted JSON. Returns null if the text is invalid. */
export function jsonOrNull(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return null
  }
}

/** Reads and validates a JSON file. Returns null if the file is missing, unreadable or invalid. */
export function readJsonFile<T>(path: string, schema: ZodType<T>): T | null {
  // Polls look for several files that are usually missing, and an exception costs more than this check.
  if (!existsSync(path)) return null

  try {
    return schema.parse(JSON.parse(readFileSync(path, 'utf8')))
  } catch {
    return null
  }
}

/** Whether a parsed JSON or YAML value is a map. */
export const isRecord = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !Array.isArray(value)
