/** Reads a Helm chart and its values. The local Helm packages folders, downloads charts and renders previews. */

import { existsSync } from 'node:fs'
import { mkdtempDisposable, readdir, readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, dirname, join, relative } from 'node:path'
import { parse } from 'yaml'
import * as z from 'zod'
import { downloaderEnvironment } from '../../../../cli/config/release-downloads.ts'
import type { Context } from '../../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../../cli/framework/errors.ts'
import {
  CHART_ARCHIVE,
  type Chart,
  type ChartReference,
  chartError,
  EXACT_VERSION,
  exposedFilesWarnings,
  extraValuesFiles,
  valuesWarnings,
} from '../../../../config/manifest/chart-manifest.ts'
import { joinNames } from '../../../../core/base/join-names.ts'
import { decodeText } from '../../../../host/base/files/text-encoding.ts'
import { runProgram } from '../../../../host/base/run-program.ts'
import { bytesFrom } from '../manifest-source.ts'
import { chartFiles, packChart, possibleValues, unreadValues } from './chart-files.ts'

export interface ChartOptions {
  readonly values?: readonly string[]
  readonly version?: string
  readonly repo?: string
  readonly plainHttp?: true
  readonly pullInCluster?: true
  readonly checksum?: string
}

export interface GivenChart extends Chart {
  readonly name: string
  readonly version: string
}

const HELM_MS = 5 * 60_000
const FORMS =
  'pass one chart: a .tgz archive, a folder with Chart.yaml, an oci:// URL, REPOSITORY/CHART, or a name with --repo'

/** Returns null if the sources are not a chart. */
export async function chartFrom(
  sources: readonly string[],
  options: ChartOptions,
  context: Context,
): Promise<GivenChart | null> {
  const [first = ''] = sources
  const form = formOf(first, options)
  const hasRemoteOption = (options.version ?? options.plainHttp ?? options.pullInCluster) !== undefined
  if (sources.length > 1 && sources.some((each) => formOf(each, options) !== null))
    throw new UsageError(
      'a Helm chart cannot be combined with other files',
      `${FORMS}; pass its values with --values, and the release’s name with --name`,
    )
  if (form !== 'remote' && hasRemoteOption)
    throw new UsageError(
      '--version, --plain-http and --pull-in-cluster are only for charts in a repository or registry',
      'omit the option',
    )
  if (form === null && options.values !== undefined)
    throw new UsageError('--values is only for Helm charts', `pass manifests without -f, or ${FORMS}`)
  if (form === null) return null
  if (form !== 'archive' && options.checksum !== undefined)
    throw new UsageError(
      '--checksum works only for a chart’s archive',
      'omit it, or pass the .tgz file or its URL',
    )
  const values = await Promise.all((options.values ?? []).map((path) => valuesFrom(path, context)))
  const source = await READERS[form](first, options, context, values)
  const error = chartError({ source, values })
  if (error !== null) throw new UsageError(error.message, error.hint)
  const chart = await identified({ source, values })
  const exposed = [
    ...('chart' in source
      ? []
      : form === 'remote'
        ? extraValuesFiles(source)
        : possibleValues(await chartFiles(source))),
    ...(options.values ?? []).filter((path) => relative(first, path) === 'values.yaml'),
  ]
  for (const { message, hint } of exposedFilesWarnings(exposed))
    context.printNote(`warning: ${message} (${hint})`)
  return chart
}

function formOf(source: string, { repo, version, values }: ChartOptions): keyof typeof READERS | null {
  if (repo !== undefined || source.startsWith('oci://')) return 'remote'
  if (existsSync(join(source, 'Chart.yaml'))) return 'folder'
  if (CHART_ARCHIVE.test(source)) return 'archive'
  // REPOSITORY/CHART refers to a repository from `helm repo add`.
  const isPath = existsSync(source) || ((version ?? values) === undefined && existsSync(dirname(source)))
  return /^\w[\w.-]*\/[\w-]+$/.test(source) && !isPath ? 'remote' : null
}

const READERS = {
  archive: (source, { checksum }, context) => bytesFrom(source, checksum, context),
  async folder(source, { values: paths = [] }, context, values) {
    const hint = 'correct the chart; if it lacks dependencies, run `helm dependency build` in its folder'
    const passed = paths.map((path) => relative(source, path)).filter((path) => path !== 'values.yaml')
    const all = await chartFiles(await helmArchive(['package', '--', source], hint, context))
    const files = all.filter(({ path }) => !passed.includes(path))
    const unread = unreadValues(files, values)
    if (unread.length > 0)
      context.printNote(`The chart is uploaded without ${joinNames(unread)}, which no template reads.`)
    return await packChart(files.filter(({ path }) => !unread.includes(path)))
  },
  async remote(chart, { repo, version = '', plainHttp, pullInCluster }, context) {
    if (repo !== undefined && !(plainHttp ? /^https?:\/\// : /^https:\/\//).test(repo))
      throw new UsageError(
        '--repo must be an https:// URL',
        'add --plain-http to allow http://; for a registry, pass oci://HOST/CHART without --repo',
      )
    const reference = { chart, repo, version, plainHTTP: plainHttp }
    if (pullInCluster !== true)
      return await helmArchive(
        ['pull', ...referenceArguments(reference)],
        'no file or folder has this name, so muster took it for a chart. Check the name and the version; a private chart needs `helm registry login` or `helm repo add`',
        context,
      )
    if (URL.parse(repo ?? chart)?.username)
      throw new UsageError(
        '--pull-in-cluster would store the URL’s credentials in a Job that read-only users can see',
        'omit --pull-in-cluster',
      )
    if (EXACT_VERSION.test(version) && (repo !== undefined || chart.startsWith('oci://'))) return reference
    throw new UsageError(
      '--pull-in-cluster needs an exact version, and --repo or an oci:// URL',
      'add, for example, --version 1.5.0',
    )
  },
} satisfies Record<
  string,
  (
    source: string,
    options: ChartOptions,
    context: Context,
    values: readonly string[],
  ) => Promise<Chart['source']>
>

export async function valuesFrom(path: string, context: Context): Promise<string> {
  const { text } = decodeText(await bytesFrom(path, undefined, context))
  if (text === null) throw new UsageError(`${path} is not UTF-8 text`, 'save the values as YAML in UTF-8')
  for (const { message, hint } of valuesWarnings(text, path))
    context.printNote(`warning: ${message} (${hint})`)
  return text
}

export async function identified(chart: Chart): Promise<GivenChart> {
  const { source, download } = chart
  const identity =
    'chart' in source
      ? { name: basename(download?.url.split('?')[0] ?? source.chart), version: source.version }
      : await identify(source)
  return { ...chart, ...identity }
}

async function identify(archive: Uint8Array): Promise<Pick<GivenChart, 'name' | 'version'>> {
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

const referenceArguments = ({ chart, repo = '', version, plainHTTP }: ChartReference): string[] => [
  ...(plainHTTP ? ['--plain-http'] : []),
  ...[`--repo=${repo}`, `--version=${version}`, '--', chart],
]

/** The local Helm has failed. */
export class HelmError extends CliError {}

/** Returns Helm's output, or null if Helm is not installed. */
async function helm(args: readonly string[], hint: string, context: Context): Promise<string | null> {
  const env = downloaderEnvironment(context)
  const { ok, errno, stdout, why } = await runProgram('helm', args, { env, timeoutMs: HELM_MS })
  if (errno === 'ENOENT') return null
  if (ok) return stdout
  throw new HelmError(
    'MUSTER_E_REFUSED',
    `helm ${args[0]} failed: ${why.replace(/^Error: |\s*Use --debug flag.*/gm, '')}`,
    hint,
  )
}

async function helmArchive(
  [command = '', ...args]: readonly string[],
  hint: string,
  context: Context,
): Promise<Buffer> {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'muster-chart-'))
  if ((await helm([command, '--destination', folder.path, ...args], hint, context)) === null)
    throw new UsageError(
      `muster needs Helm to ${command} this chart, and helm is not on the PATH`,
      `install Helm${command === 'pull' ? ', add --pull-in-cluster,' : ''} or pass the chart’s .tgz archive`,
    )
  const [file = ''] = await readdir(folder.path)
  return await readFile(join(folder.path, file))
}

/** Renders the chart without access to the cluster. Returns null if Helm is not installed. */
export async function renderChart(
  name: string,
  namespace: string,
  { source, values }: Chart,
  flags: readonly string[],
  context: Context,
): Promise<string | null> {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'muster-chart-'))
  const saved = async (file: string, content: string | Uint8Array): Promise<string> => {
    await writeFile(join(folder.path, file), content)
    return join(folder.path, file)
  }
  const files = await Promise.all(
    values.map(async (text, index) => `--values=${await saved(`${index}.yaml`, text)}`),
  )
  const chart = 'chart' in source ? referenceArguments(source) : [await saved('chart.tgz', source)]
  const hint = 'correct the chart or its values; a chart that must query the cluster cannot be previewed'
  return await helm(['template', name, '--namespace', namespace, ...flags, ...files, ...chart], hint, context)
}
