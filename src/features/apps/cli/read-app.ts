/** Reads an app from its sources, after checking that the options suit their form. */
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { type AppSource, optionName, type SourceOptions } from './app-source.ts'
import { type LoadedChart, loadChart } from './charts/chart-source.ts'
import { type LoadedManifest, loadManifest } from './manifest-source.ts'

const CHART_FORMS_HINT =
  'pass one chart: a .tgz archive, a folder with Chart.yaml, an oci:// URL, REPOSITORY/CHART, or a name with --repo'

export async function readApp(
  sources: readonly AppSource[],
  options: SourceOptions,
  context: Context,
): Promise<LoadedChart | LoadedManifest> {
  const chart = sources.find((source) => source.isChart)
  if (chart !== undefined && sources.length > 1) {
    throw new UsageError(
      'a Helm chart cannot be combined with other files',
      `${CHART_FORMS_HINT}; pass its values with --values, and the release’s name with --name`,
    )
  }

  const repositoryOptions = {
    version: options.version,
    'plain-http': options.plainHttp,
    'pull-in-cluster': options.pullInCluster,
  }
  const [misplacedOption] = Object.entries(repositoryOptions).find(([, value]) => value !== undefined) ?? []
  if (chart?.form !== 'repository' && misplacedOption !== undefined) {
    throw new UsageError(
      `${optionName(misplacedOption, options)} is only for charts in a repository or registry`,
      'omit the option',
    )
  }

  if (chart !== undefined) return await loadChart(chart, options, context)
  if (options.values !== undefined) {
    throw new UsageError(
      '--values is only for Helm charts',
      `pass manifests without -f, or ${CHART_FORMS_HINT}`,
    )
  }
  const manifests = sources.filter((source) => !source.isChart)
  return await loadManifest(manifests, options, context)
}
