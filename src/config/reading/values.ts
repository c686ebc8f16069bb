/** Defines the value types of the configuration schema, with readable error messages. */
import { isAbsolute } from 'node:path'
import * as z from 'zod'
import { parseDurationMs } from '../../core/base/duration.ts'
import { describeValue } from '../config-error.ts'
import { containsToken } from './secrecy.ts'

/** Builds zod's error option for a value of the wrong type. `description` completes the phrase "must be". */
export const expecting = (description: string) => ({
  error: (issue: { readonly input?: unknown }) => {
    if (issue.input === null) return `has no value: it must be ${description}`
    const isSingleItem = description.startsWith('a list of ') && typeof issue.input === 'string'
    return `must be ${description}, not ${describeValue(issue.input)}${isSingleItem ? ': write it in [ ], with commas between the items' : ''}`
  },
})

const MISPLACED_TOKEN = 'is a network token: only `token` may hold it'

const withoutTokens = (string: z.ZodString, description: string) =>
  string
    .min(1, expecting(description))
    .refine((value) => !containsToken(value), { error: MISPLACED_TOKEN, abort: true })

export const text = (description: string) => withoutTokens(z.string(expecting(description)), description)

/** Converts a quoted integer to a number, and leaves other values unchanged. */
export const coerceInteger = (value: unknown): unknown =>
  typeof value === 'string' && /^\s*\d{1,15}\s*$/.test(value) ? Number(value) : value

const YAML_1_1_BOOLEANS = new Map([
  ...['true', 'yes', 'y', 'on'].map((word) => [word, true] as const),
  ...['false', 'no', 'n', 'off'].map((word) => [word, false] as const),
])

export const coerceBoolean = (value: unknown): unknown =>
  typeof value === 'string' ? (YAML_1_1_BOOLEANS.get(value.trim().toLowerCase()) ?? value) : value

const normalizeChoice = (value: unknown): unknown =>
  typeof value === 'string' ? coerceInteger(value.trim().toLowerCase()) : value

export const trueOrFalse = z.preprocess(coerceBoolean, z.boolean(expecting('true or false')))

export const wholeNumber = (min: number, max: number) => {
  const error = expecting(`a whole number from ${min} to ${max}`)
  return z.preprocess(coerceInteger, z.int(error).min(min, error).max(max, error))
}

/** A case-insensitive enum, so that `Approve` is accepted for `approve`. */
export const oneOf = <const T extends string | number>(choices: readonly T[], description: string) =>
  z.preprocess(normalizeChoice, z.literal(choices, expecting(description)))

/** A trimmed string for which `validate` returns an error message, or null if the string is valid. */
export const checkedString = (description: string, validate: (value: string) => string | null) =>
  withoutTokens(z.string(expecting(description)).trim(), description).superRefine((value, context) => {
    const message = validate(value)
    if (message !== null) context.addIssue({ code: 'custom', message })
  })

export const absolutePath = checkedString('a path', (path) =>
  isAbsolute(path) ? null : 'must be an absolute path',
)

const notAMapError = (issue: { readonly code?: string; readonly input?: unknown }): string | undefined =>
  issue.code === 'invalid_type' ? `must be a map of settings, not ${describeValue(issue.input)}` : undefined

/** A map of optional keys. An empty section is valid, because all of its keys may be commented out. */
export const section = <S extends z.ZodRawShape>(shape: S) =>
  z.preprocess((value) => value ?? {}, z.strictObject(shape, { error: notAMapError }).partial())

export const listItemSchema = <S extends z.ZodRawShape>(shape: S) =>
  z
    .strictObject(shape, {
      error: (issue) =>
        issue.code === 'unrecognized_keys'
          ? `unknown key: the entries of this list can have ${Object.keys(shape).join(', ')}`
          : notAMapError(issue),
    })
    .partial()

/** A map of strings. Numbers and booleans are converted to strings. */
export const stringMap = (description: string, nameError: (name: string) => string | null) =>
  z
    .record(
      z.string(),
      z
        .union([text(description), z.literal(''), z.number(), z.boolean()], expecting(description))
        .transform(String),
      {
        error: notAMapError,
      },
    )
    .superRefine((map, context) => {
      for (const name of Object.keys(map)) {
        const message = nameError(name)
        if (message !== null) context.addIssue({ code: 'custom', path: [name], message })
      }
    })

/** Builds the schema for a duration. `zeroKeyword` is an optional keyword that means 0s, such as `never`. */
export function duration(maxMs: number, maxText: string, zeroKeyword?: string) {
  const description = `a duration such as 10s, 2m or 1h30m${zeroKeyword === undefined ? '' : `, or ${zeroKeyword}`}`

  const parseMs = (value: string): number | null =>
    value.toLowerCase() === zeroKeyword ? 0 : parseDurationMs(value)

  return checkedString(description, (value) => {
    const ms = parseMs(value)
    if (ms === null) return `must be ${description}, not ${describeValue(value)}`
    return ms > maxMs ? `must be a duration from 0s to ${maxText}, not ${describeValue(value)}` : null
  }).transform((value) => parseMs(value) ?? 0)
}

const RATE_PATTERN = /^(\d{1,6})([kMG])B\/s$/
const UNIT_BYTES: Readonly<Record<string, number>> = { k: 1_000, M: 1_000_000, G: 1_000_000_000 }
/**
 * The lowest rate limit that users may set for file transfers, in bytes per second. At lower rates, transfers would be
 * impractically slow, and each data frame would delay the other traffic on its connection for too long.
 */
const BYTES_PER_SECOND_MIN = 64_000

/** Parses a rate such as `10MB/s` into bytes per second. */
export const rate = checkedString('a rate such as 10MB/s', (value) =>
  bytesPerSecond(value) < BYTES_PER_SECOND_MIN
    ? `must be a rate of 64kB/s or more, such as 500kB/s or 10MB/s, not ${describeValue(value)}`
    : null,
).transform(bytesPerSecond)

function bytesPerSecond(value: string): number {
  const match = RATE_PATTERN.exec(value)
  return match === null ? 0 : Number(match[1]) * (UNIT_BYTES[match[2] ?? ''] ?? 0)
}
