/**
 * Defines value schemas for machine settings. Values are parsed from their source text, because YAML versions disagree
 * on `0600`, `no` and `52:54:00:12:34:56`. Messages never quote a value, which may be a password.
 */
import * as z from 'zod'
import type { ConfigIssue } from '../config-error.ts'
import { manualPath } from '../manual.ts'
import type { ConfigDocument } from '../reading/document.ts'
import { suggestKey } from '../reading/suggestion.ts'

const MISSING_MESSAGE = 'is missing or empty'

const mustBe = (kind: string) => ({
  error: ({ input }: { readonly input?: unknown }) => (input == null ? MISSING_MESSAGE : `must be ${kind}`),
})

export const text = z.string(mustBe('a single value, not a list or a map'))

export const validatedText = (isValid: (input: string) => boolean, message: string, hint: string) =>
  text.refine(isValid, { message, params: { hint }, abort: true })

export const textMatching = (pattern: RegExp, message: string, hint: string) =>
  validatedText((input) => pattern.test(input), message, hint)

const TRUE_PATTERN = /^(true|y|yes|on)$/i
const FALSE_PATTERN = /^(false|n|no|off)$/i

export const flag = validatedText(
  (input) => TRUE_PATTERN.test(input) || FALSE_PATTERN.test(input),
  'is neither true nor false',
  'write true or false',
).transform((input) => TRUE_PATTERN.test(input))

export const integerBetween = (min: number, max: number) =>
  validatedText(
    (input) => /^\d+$/.test(input) && Number(input) >= min && Number(input) <= max,
    `is not a number from ${min} to ${max}`,
    'write only digits',
  )

export const macAddressSchema = textMatching(
  /^[0-9a-f]{2}(:[0-9a-f]{2}){5}$/i,
  'is not a MAC address',
  'write six pairs with colons, such as "52:54:00:12:34:56": `muster image serve` and the machine’s screen show it',
).transform((input) => input.toLowerCase())

export const listSchema = <Item extends z.ZodType>(item: Item) =>
  z.array(item, mustBe('a list, such as [a, b]'))

export const namedMapSchema = <Value extends z.ZodType>(name: z.ZodType<string, string>, value: Value) =>
  z.record(name, value, mustBe('a map'))

/** A schema for a netplan map. All keys are optional, and unknown keys are passed to netplan unchanged. */
export const openMapSchema = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z.looseObject(shape, mustBe('a map')).partial()

/** A schema for a cloud-init map. Likely typos of known keys are rejected, and cloud-init validates other keys. */
export const mapSchema = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z
    .object(shape, mustBe('a map'))
    .catchall(z.unknown().transform((input): unknown => flag.safeParse(input).data ?? input))
    .superRefine((input, context) => {
      for (const key of Object.keys(input).filter((candidate) => !Object.hasOwn(shape, candidate))) {
        const hint = misspellingHint(key, Object.keys(shape))
        if (hint !== null) issueReporter(context)([key], UNKNOWN_KEY_MESSAGE, hint)
      }
    })

/**
 * Validates strings with `ifText` and other values with `otherwise`. A zod union would report the errors of both
 * schemas.
 */
export const textOr = <First extends z.ZodType, Second extends z.ZodType>(ifText: First, otherwise: Second) =>
  z.unknown().transform((input, context): z.output<First> | z.output<Second> => {
    const result = typeof input === 'string' ? ifText.safeParse(input) : otherwise.safeParse(input)
    if (result.success) return result.data

    for (const issue of result.error.issues) context.addIssue({ ...issue })
    return z.NEVER
  })

export const UNKNOWN_KEY_MESSAGE = 'nothing reads this key'

export function misspellingHint(key: string, knownKeys: readonly string[]): string | null {
  const { hint, meant } = suggestKey([key], knownKeys, '')
  return meant === undefined ? null : hint
}

export type ReportIssue = (path: readonly PropertyKey[], message: string, hint: string) => void

export const issueReporter =
  (context: z.RefinementCtx): ReportIssue =>
  (path, message, hint) =>
    context.addIssue({ code: 'custom', path: [...path], message, params: { hint } })

export function zodIssueToConfigIssues(
  issue: z.core.$ZodIssue,
  parentPath: readonly PropertyKey[],
  document: ConfigDocument,
): ConfigIssue[] {
  const path = [...parentPath, ...issue.path]
  if (issue.code === 'invalid_key') {
    return issue.issues.flatMap((inner) => zodIssueToConfigIssues(inner, path, document))
  }

  const hint: unknown = issue.code === 'custom' ? issue.params?.hint : undefined
  const defaultHint = `${manualPath('docs/cloud-config.md')} has an example`
  return [
    {
      ...document.locationOf(path),
      message: issue.message,
      hint: typeof hint === 'string' ? hint : defaultHint,
    },
  ]
}
