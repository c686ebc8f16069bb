/** Looks into a chart's archive. Read-only keys can read the ConfigMap in which k3s stores it. */
import { gunzipSync, gzipSync } from 'node:zlib'
import { packTar, unpackTar } from 'modern-tar'
import { stringify } from 'yaml'
import { HELM_FILE, UNPACKED_BYTES_MAX } from '../../../../config/manifest/chart-archive.ts'
import type { Chart } from '../../../../config/manifest/chart-manifest.ts'
import { yamlDocuments } from '../../../../config/manifest/kubernetes-yaml.ts'
import { isRecord } from '../../../../host/base/files/json.ts'

const NAMED_LIKE_VALUES = /values|secret/i
const DATA_FILE = /\.(ya?ml|json|env)\b/i
const GZIP_OS = { offset: 9, unix: 3 }

/** Returns the archive's files, with their paths below the chart's folder. */
export async function chartFiles(archive: Uint8Array) {
  const entries = await unpackTar(gunzipSync(archive, { maxOutputLength: UNPACKED_BYTES_MAX }))
  return entries.map(({ header, data }) => ({
    header,
    body: Buffer.from(data ?? []),
    path: header.name.replace(/^[^/]+\//, ''),
  }))
}

type ChartFile = Awaited<ReturnType<typeof chartFiles>>[number]

/** Returns the files that Helm does not read by itself, and that may hold values. */
export const possibleValuesFiles = (files: readonly ChartFile[]): string[] =>
  files.flatMap(({ path, body }) =>
    body.length > 0 && !HELM_FILE.test(path) && (DATA_FILE.test(path) || NAMED_LIKE_VALUES.test(path))
      ? path
      : [],
  )

/**
 * Returns the possible values files that no template reads. A template can compute a path for `.Files`, so in such a
 * chart only the top-level files qualify that are named like values and that the chart never mentions.
 */
export function unreadValuesFiles(files: readonly ChartFile[], values: readonly string[]): string[] {
  const templateText = [
    ...files.filter(({ path }) => HELM_FILE.test(path)).map(({ body }) => body.toString()),
    ...values,
  ].join('\n')

  // Values from an earlier command can read files through `tpl`, and so can a packed library chart.
  if (!/\.Files\b|\btpl\b/.test(templateText) && !files.some(({ path }) => path.endsWith('.tgz'))) {
    return possibleValuesFiles(files)
  }

  return possibleValuesFiles(files).filter((path) => {
    const stem = /^(values|secrets?)[-_.](?=[^/]+$)/.exec(path)?.[0]
    return (
      stem !== undefined &&
      !templateText.includes(path) &&
      !templateText.includes(`"${stem}`) &&
      !templateText.includes('Glob "*')
    )
  })
}

/**
 * Resets the timestamps and the operating system in the gzip header, so that packaging an unchanged folder gives the same
 * checksum and causes no upgrade.
 */
export async function packChart(files: readonly ChartFile[]): Promise<Buffer> {
  const archive = gzipSync(
    await packTar(files.map(({ header, body }) => ({ header: { ...header, mtime: new Date(0) }, body }))),
  )
  archive[GZIP_OS.offset] = GZIP_OS.unix
  return archive
}

/** Returns values that change nothing. They repeat one of the chart's defaults, because its schema may allow no other key. */
export async function neutralValues(source: Chart['source']): Promise<string> {
  const files = 'chart' in source ? [] : await chartFiles(source)
  const defaultsYaml = files.find(({ path }) => path === 'values.yaml')?.body.toString() ?? ''
  const document = yamlDocuments(defaultsYaml).find((parsed) => 'value' in parsed && parsed.value !== null)
  const defaults = document && 'value' in document && isRecord(document.value) ? document.value : {}

  const [key, value] = neutralEntry(Object.entries(defaults))
  return stringify({ [key]: value }, { defaultStringType: 'QUOTE_DOUBLE' })
}

type ValuesEntry = readonly [key: string, value: unknown]

/** Chooses a value that changes nothing. It prefers an empty map, which Helm merges with the default map. */
function neutralEntry(defaults: readonly ValuesEntry[]): ValuesEntry {
  const mapEntry = defaults.find(([, value]) => isRecord(value))
  if (mapEntry !== undefined) return [mapEntry[0], {}]

  const stringOrBooleanEntry = defaults.find(([, value]) => ['string', 'boolean'].includes(typeof value))
  const nonNullEntry = defaults.find(([, value]) => value !== null)
  return stringOrBooleanEntry ?? nonNullEntry ?? ['global', {}]
}
