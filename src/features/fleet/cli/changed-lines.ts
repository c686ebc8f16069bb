/** Describes what an app's update overwrites: the version, a Helm release's values, and for --diff the changed fields. */
import { askDaemon } from '../../../cli/framework/ask-daemon.ts'
import { isDecrypted } from '../../../config/manifest/helm-values.ts'
import { HISTORY_ROUTES } from '../../apps/api.ts'
import type { AppChange } from '../../apps/cli/compute-change.ts'
import { currentManifest } from '../../apps/cli/history.ts'
import { changedLines, discardedValues } from '../../apps/cli/manifest-diff.ts'
import type { Site } from './differences.ts'
import type { WantedApp } from './folder-apps.ts'

export async function replacementLines(app: WantedApp, change: AppChange, site: Site): Promise<string[]> {
  const { name, old, target } = change
  const routes = site.context.connect({}).routes(HISTORY_ROUTES)
  const history = old && (await askDaemon(() => routes.appHistory({ app: name })))
  const versions = history?.kind === 'answered' ? history.value.versions : []
  const version = versions.findLast(({ sha256 }) => sha256 === old?.sha256)
  const lines: string[] = []
  if (version?.who != null) {
    lines.push(
      `it replaces version ${version.number} by ${version.who}${version.why ? `: ${version.why}` : ''}`,
    )
  }

  const wanted = 'text' in app.source ? [] : app.source.values
  const deployed = target.chart?.release.values ?? []
  const isSecret = 'text' in app.source ? app.source.isDecrypted : [...wanted, ...deployed].some(isDecrypted)
  const hiddenByDefault = isSecret ? 'all' : 'secrets'
  const hidden = site.options.showSecrets ? 'none' : hiddenByDefault
  const isAdoption = old === undefined && target.chart?.release.rendered != null
  if (isAdoption) lines.push(...discardedValues(deployed, wanted, hidden, site.options.diff === true))
  if (!site.options.diff) return lines

  const readBefore = async (): Promise<string | null> => {
    if (target.chart) return target.chart.release.rendered ?? ''
    return old === undefined ? '' : await currentManifest(old, site.context.connect({}))
  }

  const before = await readBefore()
  const after = target.chart ? target.chart.rendered : target.text
  if (before === null || after === null) return [...lines, 'muster cannot show the changed lines of this app']
  return [...lines, ...changedLines(before, after, hidden)]
}
