/** Defines the value types of the configuration schema, with readable error messages. */
import { isAbsolute } from 'node:path'
import * as z from 'zod'
import { durationMs } from '../../core/base/duration.ts'
import { shown } from '../config-error.ts'
import { holdsToken } from './secrecy.ts'

export const wants = (what: string) => ({
  error: (issue: { readonly input?: unknown }) => {
    if (issue.input === null) return `has no value: it must be ${what}`
    const isAlone = what.startsWith('a list of ') && typeof issue.input === 'string'
    return `must be ${what}, not ${shown(issue.input)}${isAlone ? ': write it in [ ], with commas between the items' : ''}`
  },
})

const MISPLACED_TOKEN = 'is a network token: only `token` may hold it'

const withoutTokens = (string: z.ZodString, what: string) =>
  string.min(1, wants(what)).refine((value) => !holdsToken(value), { error: MISPLACED_TOKEN, abort: true })

export const text = (what: string) => withoutTokens(z.string(wants(what)), what)

/** Converts a quoted integer to a number, and leaves other values unchanged. */
export const numberOf = (value: unknown): unknown =>
  typeof value === 'string' && /^\s*\d{1,15}\s*$/.test(value) ? Number(value) : value

const YAML_1_1 = new Map([
  ...['true', 'yes', 'y', 'on'].map((word) => [word, true] as const),
  ...['false', 'no', 'n', 'off'].map((word) => [word, false] as const),
])

export const truthOf = (value: unknown): unknown =>
  typeof value === 'string' ? (YAML_1_1.get(value.trim().toLowerCase()) ?? value) : value

const wordOf = (value: unknown): unknown =>
  typeof value === 'string' ? numberOf(value.trim().toLowerCase()) : value

export const trueOrFalse = z.preprocess(truthOf, z.boolean(wants('true or false')))

export const whole = (min: number, max: number) => {
  const error = wants(`a whole number from ${min} to ${max}`)
  return z.preprocess(numberOf, z.int(error).min(min, error).max(max, error))
}

/** A case-insensitive enum, so that `Approve` is accepted for `approve`. */
export const oneOf = <const T extends string | number>(choices: readonly T[], what: string) =>
  z.preprocess(wordOf, z.literal(choices, wants(what)))

export const checked = (what: string, errorOf: (value: string) => string | null) =>
  withoutTokens(z.string(wants(what)).trim(), what).superRefine((value, context) => {
    const message = errorOf(value)
    if (message !== null) context.addIssue({ code: 'custom', message })
  })

export const absolutePath = checked('a path', (path) =>
  isAbsolute(path) ? null : 'must be an absolute path',
)

const isNoMap = (issue: { readonly code?: string; readonly input?: unknown }): string | undefined =>
  issue.code === 'invalid_type' ? `must be a map of settings, not ${shown(issue.input)}` : undefined

/** A map of optional keys. An empty section is valid, because all of its keys may be commented out. */
export const section = <S extends z.ZodRawShape>(shape: S) =>
  z.preprocess((value) => value ?? {}, z.strictObject(shape, { error: isNoMap }).partial())

export const item = <S extends z.ZodRawShape>(shape: S) =>
  z
    .strictObject(shape, {
      error: (issue) =>
        issue.code === 'unrecognized_keys'
          ? `unknown key: the entries of this list can have ${Object.keys(shape).join(', ')}`
          : isNoMap(issue),
    })
    .partial()

/** A map of strings. Numbers and booleans are converted to strings. */
export const texts = (what: string, nameError: (name: string) => string | null) =>
  z
    .record(
      z.string(),
      z.union([text(what), z.literal(''), z.number(), z.boolean()], wants(what)).transform(String),
      {
        error: isNoMap,
      },
    )
    .superRefine((map, context) => {
      for (const name of Object.keys(map)) {
        const message = nameError(name)
        if (message !== null) context.addIssue({ code: 'custom', path: [name], message })
      }
    })

/** Builds the schema for a duration. `zero` is an optional keyword that means 0s, such as `never`. */
export function duration(maxMs: number, longest: string, zero?: string) {
  const what = `a duration such as 10s, 2m or 1h30m${zero === undefined ? '' : `, or ${zero}`}`
  const read = (value: string): number | null => (value.toLowerCase() === zero ? 0 : durationMs(value))
  return checked(what, (value) => {
    const ms = read(value)
    if (ms === null) return `must be ${what}, not ${shown(value)}`
    return ms > maxMs ? `must be a duration from 0s to ${longest}, not ${shown(value)}` : null
  }).transform((value) => read(value) ?? 0)
}

const RATE = /^(\d{1,6})([kMG])B\/s$/
const UNIT_BYTES: Readonly<Record<string, number>> = { k: 1_000, M: 1_000_000, G: 1_000_000_000 }
/**
 * The lowest rate limit that users may set for file transfers, in bytes per second. At lower rates, transfers would be
 * impractically slow, and each data frame would delay the other traffic on its connection for too long.
 */
const RATE_MIN = 64_000

/** Parses a rate such as `10MB/s` into bytes per second. */
export const rate = checked('a rate such as 10MB/s', (value) =>
  bytesPerSecond(value) < RATE_MIN
    ? `must be a rate of 64kB/s or more, such as 500kB/s or 10MB/s, not ${shown(value)}`
    : null,
).transform(bytesPerSecond)

function bytesPerSecond(value: string): number {
  const match = RATE.exec(value)
  return match === null ? 0 : Number(match[1]) * (UNIT_BYTES[match[2] ?? ''] ?? 0)
}
