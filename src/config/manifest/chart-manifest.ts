/** Wraps a Helm chart and its values in a manifest for k3s' Helm controller. */

import { stringify } from 'yaml'
import * as z from 'zod'
import { sha256Hex } from '../../host/base/files/checksum.ts'
import { encryptedArchiveError } from './chart-archive.ts'
import { helmValuesError } from './helm-values.ts'
import type { ManifestIssue } from './kubernetes-yaml.ts'
import { parseManifestValues } from './read-manifest.ts'

/** The annotation that marks muster's HelmCharts. Its value identifies the chart together with its values. */
export const CHART_DIGEST_ANNOTATION = 'muster.dev/chart-digest'
export const CHART_ATTEMPT_ANNOTATION = 'muster.dev/chart-attempt'
/** The annotation of a HelmChart whose archive the servers must fetch. Its value is a ChartDownload as JSON. */
export const CHART_DOWNLOAD_ANNOTATION = 'muster.dev/chart-download'
/** The location of fetched chart archives, both in k3s' server directory and in URLs on the Kubernetes API port. */
export const STATIC_CHARTS = 'static/muster-charts'
export const CHART_ARCHIVE = /\.(tgz|tar\.gz)(\?.*)?$/
/** The size limit of a Helm chart archive. k3s stores it base64-encoded in a ConfigMap, which holds at most 1 MiB. */
const CHART_BYTES_MAX = 768 * 1024
const VALUES_BYTES_MAX = 512 * 1024
export const EXACT_VERSION = /^v?\d+\.\d+\.\d+([-+][\w.+-]+)?$/

export const CHARTS_NEED_K3S: ManifestIssue = {
  message: 'muster installs Helm charts only with k3s, and this cluster uses k0s',
  hint: 'run `helm install` with the kubeconfig that `muster kubeconfig` prints',
}

/** The location of a Helm chart that the cluster downloads. The fields match the spec of k3s' HelmChart resource. */
export interface ChartReference {
  readonly chart: string
  readonly version: string
  readonly repo?: string | undefined
  readonly plainHTTP?: boolean | undefined
}

export interface ChartDownload {
  readonly url: string
  readonly sha256: string
}

export interface Chart {
  readonly source: Uint8Array | ChartReference
  /** The archive that the servers must fetch, if `source` refers to a file in STATIC_CHARTS. */
  readonly download?: ChartDownload | undefined
  /** The contents of the Helm values files. Later files take precedence. */
  readonly values: readonly string[]
  /** How long Helm waits for a hook, as a Go duration. */
  readonly timeout?: string | undefined
  /**
   * Whether k3s runs Helm on a server's own network, even while its Node is not ready. A cluster without flannel needs
   * this, because no ordinary pod starts until a chart has installed the network plugin.
   */
  readonly bootstrap?: boolean | undefined
}

export const isGzip = (bytes: Uint8Array): boolean => bytes[0] === 0x1f && bytes[1] === 0x8b

/**
 * Checks a Helm chart's archive and values files. The error never quotes a value.
 * @param mayPullInCluster whether the user's command can let the cluster download the chart
 */
export function chartError({ source, values }: Chart, mayPullInCluster = true): ManifestIssue | null {
  const alternative =
    ', or let the cluster download the chart: `muster app apply CHART --repo URL --version VERSION --pull-in-cluster`'
  if (source instanceof Uint8Array && source.length > CHART_BYTES_MAX) {
    return {
      message: 'the chart’s archive is larger than 768 KiB, the most that k3s can store',
      hint: `list unneeded files in .helmignore${mayPullInCluster ? alternative : ''}`,
    }
  }

  if (Buffer.byteLength(values.join('')) > VALUES_BYTES_MAX) {
    return {
      message: 'the Helm values are larger than the limit of 512 KiB',
      hint: 'keep only the values that differ from the Helm chart’s defaults',
    }
  }

  for (const [index, text] of values.entries()) {
    const error = helmValuesError(text, values.length === 1 ? 'the values file' : `values file ${index + 1}`)
    if (error !== null) return error
  }

  return source instanceof Uint8Array ? encryptedArchiveError(source) : null
}

/**
 * Builds the manifest that installs a Helm chart. Pass a new `attempt` value to make Helm run again even though the
 * chart and its values are unchanged.
 */
export function chartManifest(
  name: string,
  namespace: string,
  { source, download, values, timeout, bootstrap }: Chart,
  attempt = '',
): string {
  const chart =
    source instanceof Uint8Array ? { chartContent: Buffer.from(source).toString('base64') } : source
  const valuesFiles = values.length === 0 ? ['{}'] : values
  const digest = sha256Hex(JSON.stringify([chart, valuesFiles, namespace, timeout, attempt])).slice(0, 16)

  // Name the values files after the digest. k3s updates the Secret and the HelmChart separately, and with fixed names a
  // Helm job could start in between, with the chart of one version and the values of another.
  const data = Object.fromEntries(
    valuesFiles.map((text, index) => [`${digest}-${index}.yaml`, Buffer.from(text).toString('base64')]),
  )
  const secretName = `${name}-chart-values`

  return [
    { apiVersion: 'v1', kind: 'Secret', metadata: { name: secretName, namespace: 'kube-system' }, data },
    {
      apiVersion: 'helm.cattle.io/v1',
      kind: 'HelmChart',
      metadata: {
        name,
        namespace: 'kube-system',
        annotations: {
          [CHART_DIGEST_ANNOTATION]: digest,
          [CHART_ATTEMPT_ANNOTATION]: attempt,
          [CHART_DOWNLOAD_ANNOTATION]: JSON.stringify(download),
        },
      },
      spec: {
        targetNamespace: namespace,
        createNamespace: true,
        // The other two policies are unsuitable after a failed upgrade: `reinstall` deletes the release with its
        // volumes, and `abort` rejects all later upgrades, even to a corrected chart.
        failurePolicy: 'retry',
        // Let Helm overwrite fields that were changed with kubectl, instead of failing with a field ownership conflict.
        forceConflicts: true,
        valuesSecrets: [{ name: secretName, keys: Object.keys(data) }],
        timeout,
        bootstrap: bootstrap || undefined,
        ...chart,
      },
    },
  ]
    .map((object) =>
      stringify(object, { lineWidth: 0, defaultStringType: 'QUOTE_DOUBLE', defaultKeyType: 'PLAIN' }),
    )
    .join('---\n')
}

const wrapperSchema = z.tuple([
  z.object({ data: z.record(z.string(), z.string()) }),
  z.object({
    metadata: z.object({ annotations: z.record(z.string(), z.string()) }),
    spec: z.object({
      targetNamespace: z.string(),
      timeout: z.string().optional(),
      bootstrap: z.boolean().optional(),
      chartContent: z.string().optional(),
      chart: z.string().default(''),
      repo: z.string().optional(),
      version: z.string().default(''),
      plainHTTP: z.boolean().optional(),
    }),
  }),
])

/** Reverses {@link chartManifest}. Returns null for any manifest that it did not build for this app. */
export function chartOfManifest(name: string, text: string): (Chart & { readonly namespace: string }) | null {
  if (!text.includes(CHART_DIGEST_ANNOTATION)) return null

  try {
    const [{ data }, { metadata, spec }] = wrapperSchema.parse(parseManifestValues(text))
    const { targetNamespace: namespace, timeout, bootstrap, chartContent, ...reference } = spec
    const download = metadata.annotations[CHART_DOWNLOAD_ANNOTATION]
    const chart = {
      namespace,
      timeout,
      bootstrap,
      source: chartContent === undefined ? reference : Buffer.from(chartContent, 'base64'),
      download: download
        ? z.object({ url: z.string(), sha256: z.string() }).parse(JSON.parse(download))
        : undefined,
      values: Object.values(data).map((file) => Buffer.from(file, 'base64').toString()),
    }

    return chartManifest(name, namespace, chart, metadata.annotations[CHART_ATTEMPT_ANNOTATION]) === text
      ? chart
      : null
  } catch {
    return null
  }
}
