/** Reads `muster.distribution.manifests`. Other machines fetch local manifests from this machine. */

import { basename, isAbsolute } from 'node:path'
import type { HostProblem } from '../../core/base/problem.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { sha256Hex } from '../../host/base/files/checksum.ts'
import { type ConfigIssue, type ConfigLocation, shown } from '../config-error.ts'
import type { KairosReading } from '../kairos/kairos-blocks.ts'
import { exposedFilesWarnings, extraValuesFiles } from '../manifest/chart-archive.ts'
import type { ChartDownload } from '../manifest/chart-manifest.ts'
import { markDecrypted, valuesWarnings } from '../manifest/helm-values.ts'
import type { ManifestIssue } from '../manifest/kubernetes-yaml.ts'
import { exposureWarnings, MANIFEST_BYTES_MAX, readManifest, TOO_LARGE } from '../manifest/read-manifest.ts'
import type { MergedConfig } from '../merging/merged-config.ts'
import { fileNameOf, readChecksum } from '../reading/checksums.ts'
import { besideFile, readBytes } from '../reading/config-files.ts'
import { decryptedSoFar, plainContent } from '../reading/decrypting.ts'
import { isChartEntry, readChartEntry } from './charts.ts'

const NAME_MAX = 40

export interface LocalManifest {
  readonly name: string
  readonly sha256: string
  readonly text: string
  /** Set if the manifest installs a Helm chart. `isRemote` is true if Helm pulls it from a repository or registry. */
  readonly chart?: {
    readonly namespace: string
    readonly isRemote: boolean
    readonly download: ChartDownload | null
  }
}

type Manifests = NonNullable<KubernetesSettings['manifests']>

/** Reads the manifest list. An empty list yields no `manifests` key, because older releases reject that key. */
export function readManifests(inputs: KubernetesInputs, kind: 'k3s' | 'k0s'): { manifests?: Manifests } {
  const { muster, errors, bootstrapErrors } = inputs
  const given = muster.values.distribution?.manifests ?? []
  const all = given.flatMap((item, index) => {
    const place = muster.place(`distribution.manifests.${index}`)
    const { url, file, content, chart, checksum, name } = item
    const refuse = (message: string, hint: string): [] => {
      errors.push({ ...place, message, hint })
      return []
    }
    if ([url, file, content, chart].filter((each) => each !== undefined).length > 1)
      return refuse(
        'this manifest entry has more than one source',
        'keep only one of url, file, content and chart',
      )
    const path = file ?? chart
    const called = name ?? (url !== undefined ? fileNameOf(url) : path && basename(path))
    if (called === undefined)
      return refuse('this manifest entry has no name', 'add a short name, such as shop')
    const kept = manifestName(called)
    if (kept === '')
      return refuse(
        `this manifest entry cannot be named ${shown(called)}`,
        'use a name that contains letters, such as shop',
      )
    const at = muster.place(`distribution.manifests.${index}.checksum`)
    let download: ChartDownload | null = null
    if (path === undefined && content === undefined) {
      if (checksum === undefined)
        return refuse(
          'this download has no checksum, which muster needs to verify the file',
          'add a checksum key with the SHA-256 of the file',
        )
      const sha256 = readChecksum(checksum, called, at, bootstrapErrors)
      if (sha256 === null) return []
      if (!isChartEntry(item)) return [{ name: kept, url: url ?? null, sha256 }]
      if (url !== undefined) download = { url, sha256 }
    }
    const advise = (warnings: readonly ManifestIssue[]): void => {
      for (const { message, hint } of warnings)
        inputs.advice.push({
          code: 'config.manifest',
          severity: 'warning',
          message: `${place.key}: ${message}`,
          hint,
        })
    }
    const decrypted = (bytes: Uint8Array, source: string): Buffer | null => {
      const plain = plainContent(Buffer.from(bytes))
      if (!('hint' in plain)) return plain
      bootstrapErrors.push({ ...place, message: `${source} ${plain.message}`, hint: plain.hint })
      return null
    }
    if (isChartEntry(item)) {
      const plain = decrypted(Buffer.from(item.values ?? ''), 'the text of `values`')?.toString()
      if (plain === undefined) return []
      const isDecrypted = plain !== (item.values ?? '') || decryptedSoFar().includes(plain)
      const values = isDecrypted ? markDecrypted(plain) : item.values
      advise(valuesWarnings(plain, 'values'))
      const archive = file === undefined ? undefined : fromFile(file, place, inputs)
      if (archive === null) return []
      if (archive !== undefined) advise(exposedFilesWarnings(extraValuesFiles(archive.bytes)))
      const text = readChartEntry(kept, { ...item, values }, archive?.bytes ?? download, kind)
      if (typeof text !== 'string') {
        bootstrapErrors.push({ ...place, ...text })
        return []
      }
      const sha256 = sha256Hex(text)
      inputs.localManifests.push({
        name: kept,
        sha256,
        text,
        chart: { namespace: item.namespace ?? 'default', isRemote: chart !== undefined, download },
      })
      return [{ name: kept, url: null, sha256 }]
    }
    // A missing manifest file is fatal only when forming a new cluster. Existing members use the copy stored in the
    // cluster.
    const own =
      content === undefined
        ? fromFile(file ?? '', place, inputs)
        : { bytes: Buffer.from(content), source: `the content of ${kept}` }
    if (own === null) return []
    const plain = decrypted(own.bytes, own.source)
    if (plain === null) return []
    const reading = readManifest(plain, own.source)
    if (reading.kind === 'error') {
      bootstrapErrors.push({ ...place, message: reading.message, hint: reading.hint })
      return []
    }
    advise([...reading.warnings, ...exposureWarnings(reading.text, decryptedSoFar(), own.source)])
    const text = content !== undefined && plain.equals(own.bytes) ? content : reading.text
    const sha256 = sha256Hex(text)
    const wanted =
      checksum === undefined ? null : readChecksum(checksum, basename(file ?? called), at, bootstrapErrors)
    // The configured checksum may match either the raw file, as `sha256sum` prints it, or the text after conversion to
    // UTF-8 with Unix line endings, as `muster config print --plan` prints it.
    if (wanted !== null && wanted !== sha256 && wanted !== sha256Hex(own.bytes)) {
      const message = `does not match: ${own.source} has the checksum ${sha256Hex(own.bytes)}`
      const hint =
        'if the manifest is as intended, update the checksum or leave it out: local manifests do not need a checksum'
      bootstrapErrors.push({ ...at, message, hint })
      return []
    }
    inputs.localManifests.push({ name: kept, sha256, text })
    return [{ name: kept, url: null, sha256 }]
  })
  const duplicate = all.find(({ name }, index) => all.some((other, at) => at < index && other.name === name))
  if (duplicate !== undefined)
    errors.push({
      ...muster.place('distribution.manifests'),
      message: `this key lists the manifest name ${shown(duplicate.name)} twice`,
      hint: 'give each manifest a unique name; to update an existing manifest, use `muster app apply FILE`',
    })
  return all.length === 0 ? {} : { manifests: all }
}

/**
 * Reduces a manifest's name to lower-case letters, digits and dashes. k3s uses the file name up to the first dot as the
 * name of a Kubernetes object, so the name must be valid in Kubernetes and have no dots.
 */
export const manifestName = (name: string): string =>
  name
    .replace(/\.(ya?ml|json)$/i, '')
    .replace(/(-v?\d+\.\d+\.\d+.*)?\.(tgz|tar\.gz)$/, '')
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
    .slice(0, NAME_MAX)
    .replace(/^-+|-+$/g, '')

function fromFile(
  file: string,
  place: ConfigLocation,
  { bootstrapErrors: errors, inImage }: KubernetesInputs,
): ManifestBytes | null {
  if (inImage !== undefined && isAbsolute(file)) {
    const bytes = inImage.get(file)
    return bytes === undefined ? null : { bytes, source: `${file} of the system` }
  }
  const source = besideFile(place.file, file)
  const read = readBytes(source, errors, place, MANIFEST_BYTES_MAX, TOO_LARGE)
  return read === null ? null : { bytes: read.bytes, source }
}

interface ManifestBytes {
  readonly bytes: Uint8Array
  readonly source: string
}

export interface KubernetesInputs {
  readonly muster: MergedConfig
  readonly kairos: KairosReading
  readonly errors: ConfigIssue[]
  /**
   * Errors that prevent this machine from forming a new cluster. An existing member still starts despite them, because
   * it uses the settings stored in the cluster.
   */
  readonly bootstrapErrors: ConfigIssue[]
  readonly warnings: HostProblem[]
  /**
   * Collects warnings that only the CLI shows, when a user checks or applies a configuration file. The daemon omits
   * them, so that they do not appear in `muster status` permanently.
   */
  readonly advice: HostProblem[]
  /** Collects the manifests that are inline in the configuration or in local files. */
  readonly localManifests: LocalManifest[]
  /** When a disk image is built: the contents of the manifest files inside the OS image, by absolute path. */
  readonly inImage?: ReadonlyMap<string, Uint8Array> | undefined
}
