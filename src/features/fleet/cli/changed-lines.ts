/** Describes what an app's update overwrites: the version, a Helm release's values, and for --diff the changed fields. */
import { askDaemon } from '../../../cli/framework/ask-daemon.ts'
import { isDecrypted } from '../../../config/manifest/helm-values.ts'
import { objectOf, valuesOf } from '../../../config/manifest/read-manifest.ts'
import { REDACTED, redactSecrets } from '../../../core/base/redact.ts'
import { isRecord } from '../../../host/base/files/json.ts'
import { HISTORY_ROUTES } from '../../apps/api.ts'
import { objectText } from '../../apps/app-report.ts'
import type { AppChange } from '../../apps/cli/compute-change.ts'
import type { Site } from './differences.ts'
import type { WantedApp } from './folder-apps.ts'

type Fields = Map<string, string>

const SECRET_PATH = /secret|passw|passphrase|token|credential|auth|key\b|valuesContent/i

export async function replacementLines(app: WantedApp, change: AppChange, site: Site): Promise<string[]> {
  const { name, old, target } = change
  const routes = site.context.connect({}).routes(HISTORY_ROUTES)
  const history = old && (await askDaemon(() => routes.appHistory({ app: name })))
  const versions = history?.kind === 'answered' ? history.value.versions : []
  const version = versions.findLast(({ sha256 }) => sha256 === old?.sha256)
  const lines: string[] = []
  if (version?.who != null)
    lines.push(
      `it replaces version ${version.number} by ${version.who}${version.why ? `: ${version.why}` : ''}`,
    )

  const wantedValues = 'text' in app.source ? [] : app.source.values
  const isSecret =
    'text' in app.source
      ? app.source.isDecrypted
      : [...wantedValues, ...(target.chart?.release.values ?? [])].some(isDecrypted)
  const isAdoption = old === undefined && target.chart?.release.rendered != null
  if (isAdoption)
    lines.push(...discardedValues(target.chart?.release.values ?? [], wantedValues, isSecret, site))
  if (!site.options.diff) return lines

  const readBefore = async (): Promise<string | null> => {
    if (target.chart) return target.chart.release.rendered ?? ''
    if (old === undefined) return ''
    const reply =
      version && (await askDaemon(() => routes.appManifest({ app: name, number: version.number })))
    return reply?.kind === 'answered' ? reply.value.text : null
  }
  const [before, after] = [await readBefore(), target.chart ? target.chart.rendered : target.text]
  if (before === null || after === null) return [...lines, 'muster cannot show the changed lines of this app']
  return [...lines, ...changedLines(before, after, isSecret)]
}

function discardedValues(
  deployed: readonly string[],
  wanted: readonly string[],
  isSecret: boolean,
  { options }: Site,
): string[] {
  const fieldsIn = (files: readonly string[]): Fields =>
    new Map(files.flatMap(valuesOf).flatMap((each) => fieldsOf(each, '')))
  const after = fieldsIn(wanted)
  const lost = [...fieldsIn(deployed)].filter(([path, value]) => after.get(path) !== value)
  if (lost.length === 0) return []
  const details = options.diff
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
