/**
 * The kinds of values in the machine's part of a cloud-config. Each arrives as the text that was written, because YAML's
 * versions disagree on `0600`, `no` and `52:54:00:12:34:56`. No message quotes a value: it may be a password.
 */
import * as z from 'zod'
import { type ConfigFault, KEYS_TOLD } from '../config-error.ts'
import { inManual } from '../manual.ts'
import type { ConfigDocument } from '../reading/document.ts'
import { suggestion } from '../reading/suggestion.ts'

const MISSING = 'is missing or empty'
const mustBe = (kind: string) => ({
  error: ({ input }: { readonly input?: unknown }) => (input == null ? MISSING : `must be ${kind}`),
})

export const text = z.string(mustBe('a single value, not a list or a map'))

export const textThat = (isRight: (given: string) => boolean, message: string, hint: string) =>
  text.refine(isRight, { message, params: { hint }, abort: true })

export const matching = (form: RegExp, message: string, hint: string) =>
  textThat((given) => form.test(given), message, hint)

const YES = /^(true|yes|on)$/i

export const flag = textThat(
  (given) => YES.test(given) || /^(false|no|off)$/i.test(given),
  'is neither true nor false',
  'write true or false',
).transform((given) => YES.test(given))

export const between = (least: number, most: number) =>
  textThat(
    (given) => /^\d+$/.test(given) && Number(given) >= least && Number(given) <= most,
    `is not a number from ${least} to ${most}`,
    'write only digits',
  )

export const oneOf = (...words: readonly string[]) =>
  textThat((given) => words.includes(given), 'is none of the known values', `write ${words.join(', or ')}`)

export const cardAddress = matching(
  /^[0-9a-f]{2}(:[0-9a-f]{2}){5}$/i,
  'is not the address of a network card',
  'write six pairs with colons, such as "52:54:00:12:34:56": `muster image serve` and the machine’s screen show it',
).transform((given) => given.toLowerCase())

export const listOf = <Item extends z.ZodType>(item: Item) => z.array(item, mustBe('a list, such as [a, b]'))

export const named = <Value extends z.ZodType>(name: z.ZodType<string, string>, value: Value) =>
  z.record(name, value, mustBe('a map'))

/** The message for an unknown key carries the known ones to {@link faultsOf}. */
export const mapOf = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z.strictObject(shape, {
    error: (issue) =>
      issue.code === 'unrecognized_keys' ? Object.keys(shape).join(' ') : mustBe('a map').error(issue),
  })

/** Keys that go to their program as they are written. */
export const unchecked = <Value extends z.ZodType>(value: Value, keys: string): Record<string, Value> =>
  Object.fromEntries(keys.split(/\s+/).map((key) => [key, value]))

export type Refuse = (path: readonly PropertyKey[], message: string, hint: string) => void

export const refusing =
  (context: z.RefinementCtx): Refuse =>
  (path, message, hint) =>
    context.addIssue({ code: 'custom', path: [...path], message, params: { hint } })

export function faultsOf(
  issue: z.core.$ZodIssue,
  below: readonly PropertyKey[],
  document: ConfigDocument,
): ConfigFault[] {
  const path = [...below, ...issue.path]
  if (issue.code === 'unrecognized_keys')
    return unknownKeys(issue.keys, issue.message.split(' '), path, document)
  if (issue.code === 'invalid_key') return issue.issues.flatMap((inner) => faultsOf(inner, path, document))
  const hint: unknown = issue.code === 'custom' ? issue.params?.hint : undefined
  const usual = `${inManual('docs/cloud-config.md')} has an example`
  return [{ ...document.place(path), message: issue.message, hint: typeof hint === 'string' ? hint : usual }]
}

export const unknownKeys = (
  keys: readonly string[],
  known: readonly string[],
  below: readonly PropertyKey[],
  document: ConfigDocument,
): ConfigFault[] =>
  keys.slice(0, KEYS_TOLD).map((key) => ({
    ...document.place([...below, key]),
    message: 'nothing reads this key',
    hint: suggestion([key], known, ''),
  }))
