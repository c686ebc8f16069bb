/** Builds the manifest that installs a Helm chart in this cluster, and predicts its effect. */

import type { Context } from '../../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../../cli/framework/errors.ts'
import { parseDuration } from '../../../../cli/terminal/duration.ts'
import { CHARTS_NEED_K3S, chartManifest } from '../../../../config/manifest/chart-manifest.ts'
import { ciphertextError } from '../../../../config/manifest/ciphertext.ts'
import { hasValues, listDecryptedValues } from '../../../../config/manifest/helm-values.ts'
import { secretExposureWarnings } from '../../../../config/manifest/read-manifest.ts'
import { errorText } from '../../../../core/base/error-text.ts'
import { needsHelmBootstrap } from '../../../../core/kubernetes/helm-bootstrap.ts'
import { sha256Hex } from '../../../../host/base/files/checksum.ts'
import type { ReleaseReport, ServedKind } from '../../app-report.ts'
import { listStrays } from '../deletions.ts'
import { cacheByManifest, cachedManifestValues } from '../parse-cache.ts'
import type { AppTarget, DeployOptions, InstalledAppState } from '../types.ts'
import { neutralValues } from './chart-files.ts'
import type { LoadedChart } from './chart-source.ts'
import { renderChart } from './helm.ts'
import {
  buildPreview,
  type ChartPreview,
  templateFlags,
  unchangedPreview,
  unknownPreview,
} from './preview.ts'
import { chartWrapperObjects, fetchInstallableRelease } from './release.ts'

/** Helm's default timeout for a hook. */
export const HELM_TIMEOUT_MS = 5 * 60_000
const RESET_MARKER = '# Added by muster, because Helm reuses the previous values if it gets none.\n'

/**
 * Returns the new values files, or the release's last ones if none were passed. If the new files are empty, a value
 * that changes nothing is added, because Helm would otherwise reuse the previous values.
 */
async function loadChartValues(loadedChart: LoadedChart, release: ReleaseReport): Promise<string[]> {
  const files = (loadedChart.values.length > 0 ? loadedChart.values : release.values).filter(
    (text) => !text.startsWith(RESET_MARKER),
  )
  const wouldReuse = !hasValues(files) && (release.hasValues || hasValues(release.values))
  return wouldReuse ? [...files, `${RESET_MARKER}${await neutralValues(loadedChart.source)}`] : files
}

export async function chartTarget(
  loadedChart: LoadedChart,
  { name, installedApp }: InstalledAppState,
  kinds: readonly ServedKind[],
  options: DeployOptions,
  context: Context,
): Promise<AppTarget> {
  const client = context.connect(options)
  const { settings } = await client.settings()
  if (settings.distribution === 'k0s') {
    throw new CliError('MUSTER_E_REFUSED', CHARTS_NEED_K3S.message, CHARTS_NEED_K3S.hint)
  }

  const release = await fetchInstallableRelease({ name, namespace: options.namespace }, client)
  const timeoutMs = parseDuration(options.timeout)
  const timeout = timeoutMs > HELM_TIMEOUT_MS ? `${timeoutMs}ms` : loadedChart.timeout
  const values = await loadChartValues(loadedChart, release)
  const chart = { ...loadedChart, values, timeout, bootstrap: needsHelmBootstrap(settings.k3s) }
  const needsRetry = installedApp?.state === 'refused' || listStrays(installedApp, 'deleted').length > 0
  const text = chartManifest(
    name,
    release.namespace,
    chart,
    needsRetry ? installedApp?.sha256 : release.attempt,
  )

  const previewChart = async (): Promise<ChartPreview> => {
    if (installedApp?.sha256 === sha256Hex(text)) return unchangedPreview(release)

    let reason = chart.download ? 'only the servers have its archive' : 'helm is not on the PATH'
    try {
      const flags = templateFlags(release, (await client.status()).distribution.version, kinds)

      const render = (renderFlags: readonly string[]) =>
        renderChart(name, release.namespace, chart, renderFlags, context)

      // Many charts fail an upgrade if `lookup` does not find their password, and it finds nothing outside the cluster.
      const renderAsInstallation = async (error: unknown): Promise<string | null> => {
        if (release.rendered === null) throw error
        const installed = await render(flags.filter((flag) => flag !== '--is-upgrade'))
        context.printNote(
          'warning: the chart cannot be previewed as an upgrade, so Helm may also delete objects that only an installation has',
        )
        return installed
      }

      const rendered = chart.download ? null : await render(flags).catch(renderAsInstallation)
      if (rendered !== null) return buildPreview(rendered, release, kinds)
    } catch (error) {
      if (options.dryRun) throw error
      reason = errorText(error)
    }

    const warning = `muster cannot preview the chart: ${reason}`
    const fallbackPreview = unknownPreview(warning, release)
    if (fallbackPreview.warnings.length === 0 && (options.dryRun || options.image)) {
      context.printNote(`warning: ${warning}`)
    }
    return fallbackPreview
  }

  const predicted = await previewChart()
  if (installedApp?.sha256 !== sha256Hex(text)) checkRendered(predicted.rendered ?? '', chart.values, context)
  return {
    text,
    objects: chartWrapperObjects(name),
    summary: `chart ${chart.name} ${chart.version} in the namespace ${release.namespace}`,
    chart: { ...predicted, name: chart.name, release },
  }
}

const cachedExposureWarnings = cacheByManifest(secretExposureWarnings)

/** Refuses a chart that renders an encrypted value, and warns if it shows a decrypted value to read-only keys. */
function checkRendered(rendered: string, values: readonly string[], context: Context): void {
  for (const object of cachedManifestValues(rendered)) {
    const error = ciphertextError(object, rendered, 'the chart’s output')
    if (error !== null) throw new UsageError(error.message, 'move the secrets to an encrypted values file')
  }
  for (const { message, hint } of cachedExposureWarnings(
    rendered,
    listDecryptedValues(values),
    'the chart’s output',
  )) {
    context.printNote(`warning: ${message} (${hint})`)
  }
}
