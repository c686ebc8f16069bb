/** Compares manifests and Helm values field by field, without showing secrets. */
import { objectOf, valuesOf } from '../../../config/manifest/read-manifest.ts'
import { REDACTED, redactSecrets } from '../../../core/base/redact.ts'
import { isRecord } from '../../../host/base/files/json.ts'
import { objectText } from '../app-report.ts'

type Fields = Map<string, string>

const SECRET_PATH = /secret|passw|passphrase|token|credential|auth|key\b|valuesContent/i

/** Names the values of a Helm release that the wanted files lack or replace. `showsValues` adds the old and new values. */
export function discardedValues(
  deployed: readonly string[],
  wanted: readonly string[],
  isSecret: boolean,
  showsValues: boolean,
): string[] {
  const fieldsIn = (files: readonly string[]): Fields =>
    new Map(files.flatMap(valuesOf).flatMap((each) => fieldsOf(each, '')))
  const after = fieldsIn(wanted)
  const lost = [...fieldsIn(deployed)].filter(([path, value]) => after.get(path) !== value)
  if (lost.length === 0) return []
  const details = showsValues
    ? lost.flatMap(([path, value]) => fieldLines(path, value, after.get(path), isSecret))
    : []
  return [`the release’s values for ${lost.map(([path]) => path).join(', ')} would be discarded`, ...details]
}

/** Compares two manifests field by field. With `isSecret`, all values are hidden, and otherwise those that look secret. */
export function changedLines(before: string, after: string, isSecret: boolean): string[] {
  const [old, wanted] = [objectsIn(before), objectsIn(after)]
  return [...new Set([...wanted.keys(), ...old.keys()])].flatMap((object) => {
    const [from, to] = [old.get(object), wanted.get(object)]
    if (to === undefined) return [`- ${object}`]
    const hidesAll = isSecret || object.startsWith('Secret ')
    const paths = [...new Set([...to.keys(), ...(from?.keys() ?? [])])]
    const lines = paths.flatMap((path) => fieldLines(path, from?.get(path), to.get(path), hidesAll))
    return lines.length === 0 ? [] : [`${from === undefined ? '+' : '~'} ${object}`, ...lines]
  })
}

function objectsIn(manifest: string): Map<string, Fields> {
  const objects = new Map<string, Fields>()
  for (const value of valuesOf(manifest)) {
    const object = objectOf(value)
    if (object !== null) objects.set(objectText(object), new Map(fieldsOf(value, '')))
  }
  return objects
}

/** Lists the scalars in a value with their paths. A list's items go by their names, if each has a different one. */
function fieldsOf(value: unknown, path: string): [string, string][] {
  const below = (key: unknown): string => (path === '' ? `${key}` : `${path}.${key}`)
  if (isRecord(value)) return Object.entries(value).flatMap(([key, each]) => fieldsOf(each, below(key)))
  if (!Array.isArray(value)) return [[path, String(value)]]
  // One line keeps an argument such as `--password` next to its value.
  if (!value.some(isRecord)) return [[path, JSON.stringify(value)]]
  const names = value.map((item) => (isRecord(item) ? item.name : undefined))
  const hasNames = !names.includes(undefined) && new Set(names).size === names.length
  return value.flatMap((item, index) => fieldsOf(item, below(hasNames ? names[index] : index)))
}

function fieldLines(
  path: string,
  from: string | undefined,
  to: string | undefined,
  hidesAll: boolean,
): string[] {
  if (from === to) return []
  const isHidden = hidesAll || SECRET_PATH.test(path)
  const shownLines = (value: string | undefined): string[] => {
    if (value === undefined) return []
    if (isHidden) return [REDACTED]
    const lines = redactSecrets(value).split('\n')
    return lines.map((line) => (SECRET_PATH.test(line) ? REDACTED : line))
  }
  const [old, wanted] = [shownLines(from), shownLines(to)]
  const removed = old.filter((line) => !wanted.includes(line)).map((line) => `  - ${path}: ${line}`)
  const added = wanted.filter((line) => !old.includes(line)).map((line) => `  + ${path}: ${line}`)
  return removed.length + added.length > 0 ? [...removed, ...added] : [`  ~ ${path}: ${REDACTED}`]
}
