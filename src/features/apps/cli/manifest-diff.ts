/**
 * Compares manifests and Helm values field by field. A value that mentions a secret, in its path or in its old or new
 * text, is hidden as a whole, and only the numbers of its changed lines are shown.
 */

import { diffArrays } from 'diff'
import microdiff from 'microdiff'
import { REDACTED, redactSecrets } from '../../../core/base/redact.ts'
import { isRecord } from '../../../host/base/files/json.ts'
import { formatAppObject } from '../app-report.ts'
import { objectKey } from '../object-identity.ts'
import { parseDefinitions } from './manifest-source.ts'
import { cachedManifestValues } from './parse-cache.ts'

/** Which values a diff hides. */
export type HiddenValues = 'all' | 'secrets' | 'none'

/** The values in a document, as JSON, by their paths. */
type Fields = Record<string, string>

/** A field that differs. A value is undefined on the side that lacks the field. */
interface FieldChange {
  readonly path: string
  readonly from: unknown
  readonly to: unknown
}

/** Precedes each key in a path. A dot would be ambiguous, because keys contain dots. */
export const PATH_SEPARATOR = '\0'
/** The key of an extra field, which lists the names of a list's items in their order. */
const ORDER_KEY = '(order)'
/** A text with more changed lines is shown as replaced, because the comparison takes quadratic time. */
const DIFF_EDITS_MAX = 2_000
const SECRET_WORD =
  /secret|passw|passphrase|(?<!proxy_)pass(?![a-z])|pwd|psk|token|credential|auth(?!or(?!i[sz]))|keys?(?![a-z])|valuesContent/i

/** Names the values of a Helm release that the new files omit or replace. `showsValues` adds the old and new values. */
export function discardedValuesLines(
  deployed: readonly string[],
  desired: readonly string[],
  hidden: HiddenValues,
  showsValues: boolean,
): string[] {
  const changes = changedFields(
    deployed.flatMap((text) => cachedManifestValues(text)),
    desired.flatMap((text) => cachedManifestValues(text)),
  )
  // Helm merges maps, so an empty one sets no value.
  const lostValues = changes.filter(({ from }) => from !== undefined && !isRecord(from))
  if (lostValues.length === 0) return []

  const details = showsValues ? lostValues.flatMap((change) => fieldLines(change, hidden)) : []
  return [
    `the release’s values for ${lostValues.map(({ path }) => path).join(', ')} would be discarded`,
    ...details,
  ]
}

/** Compares two manifests field by field. Unless `hidden` is `none`, all values of a Secret are hidden. */
export function diffManifests(before: string, after: string, hidden: HiddenValues): string[] {
  const parseObjects = (text: string) =>
    new Map(parseDefinitions(text).map((definition) => [objectKey(definition), definition]))

  const oldObjects = parseObjects(before)
  const newObjects = parseObjects(after)

  const changed = [...newObjects].flatMap(([key, object]) => {
    const oldObject = oldObjects.get(key)
    const changes = changedFields(oldObject ? [oldObject.value] : [], [object.value])
    const hiddenInObject = hidden === 'secrets' && object.kind === 'Secret' ? 'all' : hidden
    const lines = changes.flatMap((change) => fieldLines(change, hiddenInObject))
    if (lines.length === 0) return []
    return [`${oldObject ? '~' : '+'} ${formatAppObject(object)}`, ...lines]
  })

  const deleted = [...oldObjects].flatMap(([key, object]) =>
    newObjects.has(key) ? [] : `- ${formatAppObject(object)}`,
  )
  return [...changed, ...deleted]
}

/** On each side, later documents override the fields of earlier ones. */
function changedFields(before: readonly unknown[], after: readonly unknown[]): FieldChange[] {
  const flattenDocuments = (documents: readonly unknown[]): Fields =>
    Object.fromEntries(documents.flatMap((document) => flattenFields(document, '')))

  const changes = microdiff(flattenDocuments(before), flattenDocuments(after)).map(
    (difference): FieldChange => ({
      path: String(difference.path[0]).slice(1).replaceAll(PATH_SEPARATOR, '.'),
      from: difference.type === 'CREATE' ? undefined : JSON.parse(difference.oldValue),
      to: difference.type === 'REMOVE' ? undefined : JSON.parse(difference.value),
    }),
  )
  return changes.filter((change) => !change.path.endsWith(ORDER_KEY) || isReordered(change))
}

/** Added and removed items do not count, because their own fields show them. */
function isReordered({ from, to }: FieldChange): boolean {
  if (!Array.isArray(from) || !Array.isArray(to)) return false
  return from.filter((name) => to.includes(name)).join() !== to.filter((name) => from.includes(name)).join()
}

/** Lists the scalars and empty maps in a value. A list's items go by their names, if each has a different one. */
export function flattenFields(value: unknown, path: string): [string, string][] {
  const childFields = (key: unknown, child: unknown) => flattenFields(child, `${path}${PATH_SEPARATOR}${key}`)
  if (isRecord(value) && Object.keys(value).length > 0) {
    return Object.entries(value).flatMap(([key, child]) => childFields(key, child))
  }

  // A list of scalars is one field, which keeps an argument such as `--password` next to its value.
  if (!Array.isArray(value) || !value.some(isRecord)) return [[path, JSON.stringify(value)]]

  const names = value.map((item) => (isRecord(item) && typeof item.name === 'string' ? item.name : null))
  if (!names.includes(null) && new Set(names).size === names.length) {
    return [
      ...childFields(ORDER_KEY, names),
      ...value.flatMap((item, index) => childFields(names[index], item)),
    ]
  }
  // The name stays in the path, because it can mark the item's value as secret.
  return value.flatMap((item, index) => childFields(names[index] ? `${index}.${names[index]}` : index, item))
}

function fieldLines({ path, from, to }: FieldChange, hidden: HiddenValues): string[] {
  // Without quotes, a change from 1 to "1" would be invisible.
  const needsQuotes = from !== undefined && to !== undefined && typeof from !== typeof to
  const oldLines = formatValueLines(from, needsQuotes)
  const newLines = formatValueLines(to, needsQuotes)
  const hunks = computeHunks(oldLines, newLines)

  const texts = [path, oldLines.join('\n'), newLines.join('\n')]
  if (hidden === 'none' || (hidden === 'secrets' && !texts.some(mentionsSecret))) {
    return hunks.flatMap(({ sign, lines }) => lines.map((line) => `  ${sign} ${path}: ${line}`))
  }

  const isMultiline = oldLines.length > 1 || newLines.length > 1
  const lineNumbers = isMultiline ? ` (lines ${hunks.map(formatRange).join(', ')})` : ''
  return [`  ${signOf(from, to)} ${path}: ${REDACTED}${lineNumbers}`]
}

/** Also recognises secrets by their form, such as a password in a URL. */
export const mentionsSecret = (text: string): boolean =>
  SECRET_WORD.test(text) || redactSecrets(text) !== text

function formatValueLines(value: unknown, needsQuotes: boolean): string[] {
  if (value === undefined) return []
  return typeof value === 'string' && !needsQuotes ? value.split('\n') : [JSON.stringify(value)]
}

/** Consecutive lines that were removed from the old text or added to the new text. */
interface Hunk {
  readonly sign: '-' | '+'
  readonly firstLineNumber: number
  readonly lines: readonly string[]
}

function computeHunks(oldLines: string[], newLines: string[]): Hunk[] {
  const parts = diffArrays(oldLines, newLines, { maxEditLength: DIFF_EDITS_MAX }) ?? [
    { removed: true, added: false, value: oldLines },
    { removed: false, added: true, value: newLines },
  ]
  const hunks: Hunk[] = []
  let oldLineNumber = 1
  let newLineNumber = 1
  for (const { added, removed, value: lines } of parts) {
    if (removed) hunks.push({ sign: '-', firstLineNumber: oldLineNumber, lines })
    if (added) hunks.push({ sign: '+', firstLineNumber: newLineNumber, lines })
    if (!added) oldLineNumber += lines.length
    if (!removed) newLineNumber += lines.length
  }
  return hunks.filter(({ lines }) => lines.length > 0)
}

const formatRange = ({ sign, firstLineNumber, lines }: Hunk): string =>
  `${sign}${firstLineNumber}${lines.length > 1 ? `..${firstLineNumber + lines.length - 1}` : ''}`

function signOf(from: unknown, to: unknown): string {
  if (from === undefined) return '+'
  return to === undefined ? '-' : '~'
}
