/** Compares manifests and Helm values field by field, without showing secrets. */
import { diffArrays } from 'diff'
import microdiff from 'microdiff'
import { valuesOf } from '../../../config/manifest/read-manifest.ts'
import { REDACTED } from '../../../core/base/redact.ts'
import { isRecord } from '../../../host/base/files/json.ts'
import { objectText } from '../app-report.ts'
import { objectKey } from '../object-identity.ts'
import { definitionsIn } from './manifest-source.ts'
import { mentionsSecret, redactLines } from './secret-lines.ts'

/** The values in a document, as JSON, by their paths. */
type Fields = Record<string, string>

/** A field that differs. A value is undefined on the side that lacks the field. */
interface FieldChange {
  readonly path: string
  readonly from: unknown
  readonly to: unknown
}

/** Precedes each key in a path. A dot would be ambiguous, because keys contain dots. */
const SEPARATOR = '\0'
/** The key of an extra field, which lists the names of a list's items in their order. */
const ORDER = '(order)'
/** A text with more changed lines is shown as replaced, because the comparison takes quadratic time. */
const EDITS_MAX = 2_000

/** Names the values of a Helm release that the wanted files lack or replace. `showsValues` adds the old and new values. */
export function discardedValues(
  deployed: readonly string[],
  wanted: readonly string[],
  isSecret: boolean,
  showsValues: boolean,
): string[] {
  const changes = changedFields(deployed.flatMap(valuesOf), wanted.flatMap(valuesOf))
  // Helm merges maps, so an empty one sets no value.
  const lost = changes.filter(({ from }) => from !== undefined && !isRecord(from))
  if (lost.length === 0) return []
  const details = showsValues ? lost.flatMap((change) => fieldLines(change, isSecret)) : []
  return [
    `the release’s values for ${lost.map(({ path }) => path).join(', ')} would be discarded`,
    ...details,
  ]
}

/** Compares two manifests field by field. With `isSecret`, all values are hidden, and otherwise those that look secret. */
export function changedLines(before: string, after: string, isSecret: boolean): string[] {
  const objectsIn = (text: string) => new Map(definitionsIn(text).map((each) => [objectKey(each), each]))
  const old = objectsIn(before)
  const wanted = objectsIn(after)
  const changed = [...wanted].flatMap(([key, object]) => {
    const earlier = old.get(key)
    const changes = changedFields(earlier ? [earlier.value] : [], [object.value])
    const lines = changes.flatMap((change) => fieldLines(change, isSecret || object.kind === 'Secret'))
    if (lines.length === 0) return []
    return [`${earlier ? '~' : '+'} ${objectText(object)}`, ...lines]
  })
  const deleted = [...old].flatMap(([key, object]) => (wanted.has(key) ? [] : `- ${objectText(object)}`))
  return [...changed, ...deleted]
}

/** On each side, later documents override the fields of earlier ones. */
function changedFields(before: readonly unknown[], after: readonly unknown[]): FieldChange[] {
  const fieldsIn = (documents: readonly unknown[]): Fields =>
    Object.fromEntries(documents.flatMap((each) => fieldsOf(each, '')))
  const changes = microdiff(fieldsIn(before), fieldsIn(after)).map(
    (difference): FieldChange => ({
      path: String(difference.path[0]).slice(1).replaceAll(SEPARATOR, '.'),
      from: difference.type === 'CREATE' ? undefined : JSON.parse(difference.oldValue),
      to: difference.type === 'REMOVE' ? undefined : JSON.parse(difference.value),
    }),
  )
  return changes.filter((change) => !change.path.endsWith(ORDER) || isReordered(change))
}

/** Added and removed items do not count, because their own fields show them. */
function isReordered({ from, to }: FieldChange): boolean {
  if (!Array.isArray(from) || !Array.isArray(to)) return false
  return from.filter((name) => to.includes(name)).join() !== to.filter((name) => from.includes(name)).join()
}

/** Lists the scalars and empty maps in a value. A list's items go by their names, if each has a different one. */
function fieldsOf(value: unknown, path: string): [string, string][] {
  const below = (key: unknown, each: unknown) => fieldsOf(each, `${path}${SEPARATOR}${key}`)
  if (isRecord(value) && Object.keys(value).length > 0)
    return Object.entries(value).flatMap(([key, each]) => below(key, each))
  // A list of scalars is one field, which keeps an argument such as `--password` next to its value.
  if (!Array.isArray(value) || !value.some(isRecord)) return [[path, JSON.stringify(value)]]
  const names = value.map((item) => (isRecord(item) && typeof item.name === 'string' ? item.name : null))
  if (!names.includes(null) && new Set(names).size === names.length)
    return [...below(ORDER, names), ...value.flatMap((item, index) => below(names[index], item))]
  // The name stays in the path, because it can mark the item's value as secret.
  return value.flatMap((item, index) => below(names[index] ? `${index}.${names[index]}` : index, item))
}

function fieldLines({ path, from, to }: FieldChange, hidesAll: boolean): string[] {
  if (hidesAll || mentionsSecret(path)) return [`  ${signOf(from, to)} ${path}: ${REDACTED}`]
  // Without quotes, a change from 1 to "1" would be invisible.
  const needsQuotes = from !== undefined && to !== undefined && typeof from !== typeof to
  const old = linesOf(from, needsQuotes)
  const wanted = linesOf(to, needsQuotes)
  const shown = (sign: string, lines: readonly Line[]): string[] =>
    lines.map(({ redacted }) => `  ${sign} ${path}: ${redacted}`)
  const parts = diffArrays(old, wanted, { maxEditLength: EDITS_MAX, comparator: (a, b) => a.text === b.text })
  if (parts === undefined) return [...shown('-', old), ...shown('+', wanted)]
  return parts
    .filter(({ added, removed }) => added || removed)
    .flatMap(({ added, value }) => shown(added ? '+' : '-', value))
}

interface Line {
  readonly text: string
  readonly redacted: string
}

function linesOf(value: unknown, needsQuotes: boolean): Line[] {
  if (value === undefined) return []
  const texts = typeof value === 'string' && !needsQuotes ? value.split('\n') : [JSON.stringify(value)]
  const redacted = redactLines(texts)
  return texts.map((text, index) => ({ text, redacted: redacted[index] ?? REDACTED }))
}

function signOf(from: unknown, to: unknown): string {
  if (from === undefined) return '+'
  return to === undefined ? '-' : '~'
}
