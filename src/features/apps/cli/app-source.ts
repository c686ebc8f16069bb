/** Decides the form of an app's source. Later steps use this decision, and never interpret the argument again. */
import { existsSync, statSync } from 'node:fs'
import { dirname, isAbsolute, join } from 'node:path'
import { UsageError } from '../../../cli/framework/errors.ts'
import { CHART_ARCHIVE } from '../../../config/manifest/chart-manifest.ts'

/** Where a single file comes from. */
export type FileSource =
  | { readonly form: 'stdin' }
  | { readonly form: 'file'; readonly path: string }
  | { readonly form: 'url'; readonly url: string }

interface FolderSource {
  readonly form: 'folder'
  readonly path: string
}

/** `chart` is a name in the repository `repo`, an oci:// URL, or REPOSITORY/CHART from `helm repo add`. */
export interface RepositorySource {
  readonly form: 'repository'
  readonly chart: string
  readonly repo: string | undefined
}

export type ManifestSource = (FileSource | FolderSource) & { readonly isChart: false }
export type ChartSource = (FileSource | FolderSource | RepositorySource) & { readonly isChart: true }
export type AppSource = ManifestSource | ChartSource

export interface SourceOptions {
  /**
   * The folder of the file that names the source, such as fleet.yaml. Paths are relative to that folder, and messages
   * name the file's keys instead of flags. Absent for the command line.
   */
  readonly directory?: string
  readonly checksum?: string
  readonly recursive?: true
  readonly repo?: string
  readonly version?: string
  readonly values?: readonly string[]
  readonly plainHttp?: true
  readonly pullInCluster?: true
}

const URL_SCHEME = /^[a-z][a-z0-9+.-]*:\/\//i
const REPOSITORY_AND_CHART = /^\w[\w.-]*\/[\w-]+$/

/** Whether a repository can have a chart of this name. Such a name is also a valid path, so only `repo` tells which. */
export const isChartName = (arg: string): boolean =>
  /^\w[\w.+-]*$/.test(arg) && !/\.(ya?ml|json|tgz|tar\.gz)$/.test(arg)

/** Spells an option as the user wrote it: as a flag, or as the key of a file. */
export const optionName = (name: string, { directory }: SourceOptions): string =>
  directory === undefined ? `--${name}` : `\`${name}\``

export function parseFileSource(arg: string, directory?: string): FileSource {
  if (URL_SCHEME.test(arg)) return { form: 'url', url: arg }
  if (directory === undefined) return arg === '-' ? { form: 'stdin' } : { form: 'file', path: arg }
  return { form: 'file', path: isAbsolute(arg) ? arg : join(directory, arg) }
}

export function parseAppSource(arg: string, options: SourceOptions): AppSource {
  const { repo, directory } = options
  if (repo !== undefined && !isChartName(arg)) {
    throw new UsageError(
      `with ${optionName('repo', options)}, the source must be the name of a chart, not a path or URL`,
      `write only the chart’s name, or omit ${optionName('repo', options)}`,
    )
  }

  const repositorySource = { form: 'repository', chart: arg, repo, isChart: true } as const
  if (repo !== undefined || arg.startsWith('oci://')) return repositorySource

  const file = parseFileSource(arg, directory)
  if (file.form === 'file' && isFolder(file.path)) {
    return { form: 'folder', path: file.path, isChart: existsSync(join(file.path, 'Chart.yaml')) }
  }
  return isAddedRepository(arg, options) ? repositorySource : { ...file, isChart: CHART_ARCHIVE.test(arg) }
}

const isFolder = (path: string): boolean => existsSync(path) && statSync(path).isDirectory()

/** Tells REPOSITORY/CHART from a path. A file cannot name such a repository, because each computer has its own list. */
function isAddedRepository(arg: string, { directory, version, values }: SourceOptions): boolean {
  if (directory !== undefined || !REPOSITORY_AND_CHART.test(arg) || existsSync(arg)) return false
  const hasChartOption = version !== undefined || values !== undefined
  return hasChartOption || !existsSync(dirname(arg))
}
