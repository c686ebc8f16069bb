/** Reads the entries of `muster.distribution.manifests` that are Helm charts. */
import type { KubernetesKind } from '../../core/base/settings.ts'
import {
  CHART_ARCHIVE,
  CHARTS_NEED_K3S,
  type ChartDownload,
  chartError,
  chartManifest,
  EXACT_VERSION,
  isGzip,
  STATIC_CHARTS,
} from '../manifest/chart-manifest.ts'
import type { ManifestIssue } from '../manifest/kubernetes-yaml.ts'

const CHART_KEYS = ['chart', 'repo', 'version', 'namespace', 'values'] as const
type ChartEntry = Readonly<
  Partial<Record<(typeof CHART_KEYS)[number] | 'file' | 'url' | 'checksum', string | undefined>>
>

/** The cluster settings that decide how a chart is installed. */
export interface ChartCluster {
  readonly kind: KubernetesKind
  readonly bootstrap?: boolean
}

export const isChartEntry = (entry: ChartEntry): boolean =>
  CHART_KEYS.some((key) => entry[key] !== undefined) || CHART_ARCHIVE.test(entry.file ?? entry.url ?? '')

/**
 * Builds the manifest for a Helm chart that the configuration lists, or returns an error. `archive` is the content of
 * the chart's local file, the URL and checksum of its archive, or null for a chart in a repository or registry.
 */
export function readChartEntry(
  name: string,
  { chart = '', repo, version = '', namespace = 'default', values, checksum }: ChartEntry,
  archive: Uint8Array | ChartDownload | null,
  { kind, bootstrap }: ChartCluster,
): string | ManifestIssue {
  if (kind === 'k0s') return CHARTS_NEED_K3S
  if (/^traefik(-crd)?$/.test(name)) {
    return {
      message: 'this Helm chart has the same name as one of k3s’ own charts',
      hint: 'give the entry a different name, such as `name: ingress`',
    }
  }

  const bytes = archive instanceof Uint8Array ? archive : null
  const download = archive instanceof Uint8Array || archive === null ? undefined : archive
  const isValid =
    archive === null
      ? isChartReference(chart, repo)
      : isChartArchive(archive) && repo === undefined && version === ''
  if (!isValid || (checksum !== undefined && download === undefined)) {
    return {
      message: 'this is not a valid entry for a Helm chart',
      hint: 'write {file: CHART.tgz}, {url: https://…/CHART.tgz, checksum: …}, {chart: oci://…, version: …}, or {chart: NAME, repo: https://…, version: …}; only these entries can have values and a namespace',
    }
  }
  if (archive === null && !EXACT_VERSION.test(version)) {
    return {
      message: 'this Helm chart entry has no exact chart version',
      hint: 'add a version such as 1.5.0',
    }
  }

  // k3s' Helm job replaces %{KUBERNETES_API}% with the address of the Kubernetes API.
  const servedUrl = download && `https://%{KUBERNETES_API}%/${STATIC_CHARTS}/${download.sha256}.tgz`
  const source = bytes ?? { chart: servedUrl ?? chart, repo, version }
  const valuesFiles = values === undefined ? [] : [values]
  const chartInput = { source, download, values: valuesFiles, bootstrap }
  return chartError(chartInput) ?? chartManifest(name, namespace, chartInput)
}

/** Whether the entry names a chart in an OCI registry, or a chart in an HTTPS repository. */
function isChartReference(chart: string, repo: string | undefined): boolean {
  if (repo === undefined) return /^oci:\/\/[\w.:/-]+$/.test(chart)
  return repo.startsWith('https://') && /^\w[\w.-]*$/.test(chart)
}

const isChartArchive = (archive: Uint8Array | ChartDownload): boolean =>
  archive instanceof Uint8Array ? isGzip(archive) : CHART_ARCHIVE.test(archive.url)
