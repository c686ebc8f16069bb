/** Reads the entries of `muster.distribution.manifests` that are Helm charts. */
import { chartError, chartManifest, EXACT_VERSION, isGzip, NEEDS_K3S } from '../manifest/chart-manifest.ts'
import type { ManifestIssue } from '../manifest/kubernetes-yaml.ts'

const CHART_KEYS = ['chart', 'repo', 'version', 'namespace', 'values'] as const
type Entry = Readonly<
  Partial<Record<(typeof CHART_KEYS)[number] | 'file' | 'url' | 'checksum', string | undefined>>
>

export const isChartEntry = (entry: Entry): boolean =>
  CHART_KEYS.some((key) => entry[key] !== undefined) || (entry.file ?? entry.url ?? '').endsWith('.tgz')

/**
 * Builds the manifest for a Helm chart that the configuration lists, or returns an error. `archive` is the content of
 * the chart's local file, if it has one.
 */
export function readChartEntry(
  name: string,
  { chart = '', repo, version = '', namespace = 'default', values, checksum }: Entry,
  archive: Uint8Array | null,
  kind: 'k3s' | 'k0s',
): string | ManifestIssue {
  if (kind === 'k0s') return NEEDS_K3S
  if (/^traefik(-crd)?$/.test(name))
    return {
      message: 'this Helm chart has the same name as one of k3s’ own charts',
      hint: 'give the entry a different name, such as `name: ingress`',
    }
  const isValid =
    archive === null
      ? repo === undefined
        ? /^oci:\/\/[\w.:/-]+$/.test(chart)
        : repo.startsWith('https://') && /^\w[\w.-]*$/.test(chart)
      : isGzip(archive) && repo === undefined && version === ''
  if (!isValid || checksum !== undefined)
    return {
      message: 'this is not a valid entry for a Helm chart',
      hint: 'write {file: CHART.tgz}, {chart: oci://…, version: …}, or {chart: NAME, repo: https://…, version: …}; only these entries can have values and a namespace',
    }
  if (archive === null && !EXACT_VERSION.test(version))
    return {
      message: 'this Helm chart entry has no exact chart version',
      hint: 'add a version such as 1.5.0',
    }
  const given = { source: archive ?? { chart, repo, version }, values: values === undefined ? [] : [values] }
  return chartError(given) ?? chartManifest(name, namespace, given)
}
