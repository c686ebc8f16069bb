/** Describes what an app's update overwrites: the version, a Helm release's values, and for --diff the changed fields. */
import { queryDaemon } from '../../../cli/framework/query-daemon.ts'
import { isDecrypted } from '../../../config/manifest/helm-values.ts'
import { HISTORY_ROUTES } from '../../apps/api.ts'
import type { AppChange } from '../../apps/cli/compute-change.ts'
import { fetchCurrentManifest } from '../../apps/cli/history.ts'
import { diffManifests, discardedValuesLines } from '../../apps/cli/manifest-diff.ts'
import type { Site } from './differences.ts'
import type { DesiredApp } from './folder-apps.ts'

export async function replacementLines(app: DesiredApp, change: AppChange, site: Site): Promise<string[]> {
  const { name, installedApp, target } = change
  const routes = site.context.connect({}).routes(HISTORY_ROUTES)
  const history = installedApp && (await queryDaemon(() => routes.appHistory({ app: name })))
  const versions = history?.kind === 'answered' ? history.value.versions : []
  const version = versions.findLast(({ sha256 }) => sha256 === installedApp?.sha256)
  const lines: string[] = []
  if (version?.who != null) {
    lines.push(
      `it replaces version ${version.number} by ${version.who}${version.why ? `: ${version.why}` : ''}`,
    )
  }

  const desiredValues = 'text' in app.source ? [] : app.source.values
  const deployedValues = target.chart?.release.values ?? []
  const isSecret =
    'text' in app.source ? app.source.isDecrypted : [...desiredValues, ...deployedValues].some(isDecrypted)
  const hiddenByDefault = isSecret ? 'all' : 'secrets'
  const hidden = site.options.showSecrets ? 'none' : hiddenByDefault
  const isAdoption = installedApp === undefined && target.chart?.release.rendered != null
  if (isAdoption) {
    lines.push(...discardedValuesLines(deployedValues, desiredValues, hidden, site.options.diff === true))
  }
  if (!site.options.diff) return lines

  const readCurrentYaml = async (): Promise<string | null> => {
    if (target.chart) return target.chart.release.rendered ?? ''
    return installedApp === undefined
      ? ''
      : await fetchCurrentManifest(installedApp, site.context.connect({}))
  }

  const currentYaml = await readCurrentYaml()
  const desiredYaml = target.chart ? target.chart.rendered : target.text
  if (currentYaml === null || desiredYaml === null) {
    return [...lines, 'muster cannot show the changed lines of this app']
  }
  return [...lines, ...diffManifests(currentYaml, desiredYaml, hidden)]
}
