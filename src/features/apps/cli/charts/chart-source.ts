/** Reads a Helm chart and its values. */

import { readFile } from 'node:fs/promises'
import { basename, join, relative } from 'node:path'
import { parse } from 'yaml'
import * as z from 'zod'
import type { Context } from '../../../../cli/framework/context.ts'
import { UsageError } from '../../../../cli/framework/errors.ts'
import {
  encryptedChartError,
  exposedFilesWarnings,
  extraValuesFiles,
} from '../../../../config/manifest/chart-archive.ts'
import { type Chart, chartError, EXACT_VERSION } from '../../../../config/manifest/chart-manifest.ts'
import {
  helmValuesError,
  helmValuesWarnings,
  markDecrypted,
} from '../../../../config/manifest/helm-values.ts'
import { MANIFEST_BYTES_MAX } from '../../../../config/manifest/read-manifest.ts'
import { describeNonTextFile } from '../../../../config/reading/config-files.ts'
import { joinNames } from '../../../../core/base/join-names.ts'
import { decodeText } from '../../../../host/base/files/text-encoding.ts'
import {
  type ChartSource,
  type FileSource,
  optionName,
  parseFileSource,
  type RepositorySource,
  type SourceOptions,
} from '../app-source.ts'
import { readAsStored, readUserFile } from '../user-file.ts'
import { chartFiles, packChart, possibleValuesFiles, unreadValuesFiles } from './chart-files.ts'
import { createArchiveWithHelm, referenceArguments } from './helm.ts'

export interface LoadedChart extends Chart {
  readonly name: string
  readonly version: string
}

export async function loadChart(
  chartSource: ChartSource,
  options: SourceOptions,
  context: Context,
): Promise<LoadedChart> {
  if (
    (chartSource.form === 'folder' || chartSource.form === 'repository') &&
    options.checksum !== undefined
  ) {
    throw new UsageError(
      `${optionName('checksum', options)} works only for a chart’s archive`,
      'omit it, or pass the .tgz file or its URL',
    )
  }

  const valuesFiles = (options.values ?? []).map((arg) => parseFileSource(arg, options.directory))
  const values: string[] = []
  for (const file of valuesFiles) values.push(await loadValuesFile(file, context))
  const passedPaths = valuesFiles.flatMap((file) => pathInChart(chartSource, file) ?? [])

  const source = await readChart(chartSource, { passedPaths, values }, options, context)
  const error = chartError({ source, values }, options.directory === undefined)
  if (error !== null) throw new UsageError(error.message, error.hint)

  const chart = await withChartIdentity({ source, values })
  const exposedPaths = [
    ...(await exposedFiles(chartSource, source)),
    ...passedPaths.filter((path) => path === 'values.yaml'),
  ]
  for (const { message, hint } of exposedFilesWarnings(exposedPaths)) {
    context.printNote(`warning: ${message} (${hint})`)
  }
  return chart
}

/** Returns a file's path inside the chart's folder, or null if the chart is not a folder or the file is outside. */
export function pathInChart(chart: ChartSource, file: FileSource): string | null {
  if (chart.form !== 'folder' || file.form !== 'file') return null
  const path = relative(chart.path, file.path)
  return path.startsWith('../') ? null : path
}

/** Reads, decrypts and checks a values file. */
export async function loadValuesFile(source: FileSource, context: Context): Promise<string> {
  const { label, bytes, secrets } = await readUserFile(source, {}, context)
  // A larger file was read only in part.
  if (bytes.length > MANIFEST_BYTES_MAX) {
    throw new UsageError(
      `${label} is too large for Helm values`,
      'keep only the values that differ from the defaults',
    )
  }

  const { text, brokenLine } = decodeText(bytes)
  if (text === null) {
    const [message, hint] = describeNonTextFile(bytes, brokenLine)
    throw new UsageError(`${label} ${message}`, hint)
  }

  const error = helmValuesError(text, label)
  if (error !== null) throw new UsageError(error.message, error.hint)
  for (const { message, hint } of helmValuesWarnings(text, label)) {
    context.printNote(`warning: ${message} (${hint})`)
  }

  return secrets.length > 0 ? markDecrypted(text) : text
}

interface PassedValues {
  /** The paths of the values files that are inside the chart's folder. */
  readonly passedPaths: readonly string[]
  readonly values: readonly string[]
}

async function readChart(
  chartSource: ChartSource,
  values: PassedValues,
  options: SourceOptions,
  context: Context,
): Promise<Chart['source']> {
  if (chartSource.form === 'repository') return await pullFromRepository(chartSource, options, context)
  if (chartSource.form === 'folder') return await packageFolder(chartSource.path, values, context)
  return (await readAsStored(chartSource, options, context)).bytes
}

async function packageFolder(
  folder: string,
  { passedPaths, values }: PassedValues,
  context: Context,
): Promise<Buffer> {
  // Helm parses these files to package the chart, and would call an encrypted one invalid YAML.
  for (const name of ['Chart.yaml', 'values.yaml']) {
    const bytes = await readFile(join(folder, name)).catch(() => null)
    const error = bytes && encryptedChartError(join(folder, name), bytes)
    if (error) throw new UsageError(error.message, error.hint)
  }

  const hints = {
    hint: 'correct the chart; if it lacks dependencies, run `helm dependency build` in its folder',
    withoutHelm: 'install Helm or pass the chart’s .tgz archive',
  }
  const packagedFiles = await chartFiles(
    await createArchiveWithHelm(['package', '--', folder], hints, context),
  )

  const files = packagedFiles.filter(({ path }) => path === 'values.yaml' || !passedPaths.includes(path))
  const unreadPaths = unreadValuesFiles(files, values)
  if (unreadPaths.length > 0) {
    context.printNote(`The chart is uploaded without ${joinNames(unreadPaths)}, which no template reads.`)
  }
  return await packChart(files.filter(({ path }) => !unreadPaths.includes(path)))
}

async function pullFromRepository(
  { chart, repo }: RepositorySource,
  options: SourceOptions,
  context: Context,
): Promise<Chart['source']> {
  const { version = '', plainHttp, pullInCluster } = options
  const hasFlags = options.directory === undefined
  const repoOption = optionName('repo', options)
  if (repo !== undefined && !(plainHttp ? /^https?:\/\// : /^https:\/\//).test(repo)) {
    throw new UsageError(
      `${repoOption} must be an https:// URL`,
      `${hasFlags ? 'add --plain-http to allow http://; ' : ''}for a registry, pass oci://HOST/CHART without ${repoOption}`,
    )
  }

  const reference = { chart, repo, version, plainHTTP: plainHttp }
  const isExplicitReference = repo !== undefined || chart.startsWith('oci://')
  if (pullInCluster !== true) {
    const hints = {
      hint: `${isExplicitReference ? '' : 'no file or folder has this name, so muster took it for a chart; '}check the name and the version; a private chart needs \`helm registry login\` or \`helm repo add\``,
      withoutHelm: `install Helm${hasFlags ? ', add --pull-in-cluster,' : ''} or pass the chart’s .tgz archive`,
    }
    return await createArchiveWithHelm(['pull', ...referenceArguments(reference)], hints, context)
  }

  if (URL.parse(repo ?? chart)?.username) {
    throw new UsageError(
      '--pull-in-cluster would store the URL’s credentials in a Job that read-only users can see',
      'omit --pull-in-cluster',
    )
  }
  if (EXACT_VERSION.test(version) && isExplicitReference) return reference
  throw new UsageError(
    '--pull-in-cluster needs an exact version, and --repo or an oci:// URL',
    'add, for example, --version 1.5.0',
  )
}

/**
 * Lists the files that may hold secret values. Fewer files count in a chart from a repository, because such a chart is
 * rarely the user's own.
 */
async function exposedFiles({ form }: ChartSource, source: Chart['source']): Promise<string[]> {
  if ('chart' in source) return []
  return form === 'repository' ? extraValuesFiles(source) : possibleValuesFiles(await chartFiles(source))
}

/** Adds the chart's name and version, which come from its reference or from the Chart.yaml in its archive. */
export async function withChartIdentity(chart: Chart): Promise<LoadedChart> {
  const { source, download } = chart
  const identity =
    'chart' in source
      ? { name: basename(download?.url.split('?')[0] ?? source.chart), version: source.version }
      : await readChartIdentity(source)
  return { ...chart, ...identity }
}

async function readChartIdentity(archive: Uint8Array): Promise<Pick<LoadedChart, 'name' | 'version'>> {
  try {
    const entry = (await chartFiles(archive)).find(({ path }) => path === 'Chart.yaml')
    const metadata: unknown = parse(new TextDecoder().decode(entry?.body), {
      schema: 'failsafe',
      uniqueKeys: false,
    })
    return z.object({ name: z.string(), version: z.string() }).parse(metadata)
  } catch {
    throw new UsageError(
      'the archive is damaged, or has no valid Chart.yaml',
      'download the chart again, or create it with `helm package`',
    )
  }
}
