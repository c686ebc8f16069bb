/** Parses and validates the JSON output of an OS update tool, such as bootc or RAUC. */
import * as z from 'zod'
import { unexpectedOutput } from '../shell.ts'

export function parseToolOutput<T>(program: string, text: string, schema: z.ZodType<T>): T {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch {
    throw unexpectedOutput(program, 'no JSON')
  }

  const parsed = schema.safeParse(value)
  if (parsed.success) return parsed.data
  throw unexpectedOutput(program, z.prettifyError(parsed.error))
}
