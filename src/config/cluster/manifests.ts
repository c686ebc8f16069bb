/** Reads `muster.distribution.manifests`. Other machines fetch local manifests from this machine. */

import { basename, isAbsolute } from 'node:path'
import type { HostProblem } from '../../core/base/problem.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { sha256Hex } from '../../host/base/files/checksum.ts'
import { type ConfigIssue, type ConfigLocation, describeValue } from '../config-error.ts'
import type { ParsedKairosConfig } from '../kairos/kairos-blocks.ts'
import { exposedFilesWarnings, extraValuesFiles } from '../manifest/chart-archive.ts'
import type { ChartDownload } from '../manifest/chart-manifest.ts'
import { helmValuesWarnings, markDecrypted } from '../manifest/helm-values.ts'
import type { ManifestIssue } from '../manifest/kubernetes-yaml.ts'
import {
  MANIFEST_BYTES_MAX,
  MANIFEST_TOO_LARGE,
  readManifest,
  secretExposureWarnings,
} from '../manifest/read-manifest.ts'
import type { MergedConfig, SectionInputs } from '../merging/merged-config.ts'
import { fileNameFromUrl, readChecksum } from '../reading/checksums.ts'
import { readLimitedFile, resolveRelativeToFile } from '../reading/config-files.ts'
import { decryptedSoFar, decryptIfEncrypted } from '../reading/decrypting.ts'
import { type ChartCluster, isChartEntry, readChartEntry } from './charts.ts'

const MANIFEST_NAME_LENGTH_MAX = 40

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
type Manifest = Manifests[number]

/** One item of the list, and its location for errors. */
interface Entry {
  readonly item: NonNullable<NonNullable<MergedConfig['values']['distribution']>['manifests']>[number]
  readonly location: ConfigLocation
  readonly checksumLocation: ConfigLocation
}

interface NamedEntry extends Entry {
  /** The entry's `name`, or else the name of its file or chart. */
  readonly providedName: string
  readonly name: string
}

/** Reads the manifest list. An empty list yields no `manifests` key, because older releases reject that key. */
export function readManifests(inputs: KubernetesInputs, cluster: ChartCluster): { manifests?: Manifests } {
  const { muster, errors } = inputs
  const items = muster.values.distribution?.manifests ?? []
  const manifests = items.flatMap((item, index) => {
    const location = muster.locationOf(`distribution.manifests.${index}`)
    const checksumLocation = muster.locationOf(`distribution.manifests.${index}.checksum`)
    const entry = nameEntry({ item, location, checksumLocation }, errors)
    if (entry === null) return []
    return readEntry(entry, inputs, cluster) ?? []
  })

  const duplicate = manifests.find(({ name }, index) =>
    manifests.some((other, otherIndex) => otherIndex < index && other.name === name),
  )
  if (duplicate !== undefined) {
    errors.push({
      ...muster.locationOf('distribution.manifests'),
      message: `this key lists the manifest name ${describeValue(duplicate.name)} twice`,
      hint: 'give each manifest a unique name; to update an existing manifest, use `muster app apply FILE`',
    })
  }

  return manifests.length === 0 ? {} : { manifests }
}

/** Records an error. The functions below return its null for an entry that cannot be used. */
function recordError(errors: ConfigIssue[], location: ConfigLocation, message: string, hint: string): null {
  errors.push({ ...location, message, hint })
  return null
}

function nameEntry(entry: Entry, errors: ConfigIssue[]): NamedEntry | null {
  const { item, location } = entry
  const sources = [item.url, item.file, item.content, item.chart].filter((each) => each !== undefined)
  if (sources.length > 1) {
    return recordError(
      errors,
      location,
      'this manifest entry has more than one source',
      'keep only one of url, file, content and chart',
    )
  }

  const providedName = item.name ?? sourceName(entry)
  if (providedName === undefined) {
    return recordError(errors, location, 'this manifest entry has no name', 'add a short name, such as shop')
  }

  const name = normalizeManifestName(providedName)
  if (name !== '') return { ...entry, providedName, name }
  const message = `this manifest entry cannot be named ${describeValue(providedName)}`
  return recordError(errors, location, message, 'use a name that contains letters, such as shop')
}

function sourceName({ item }: Entry): string | undefined {
  if (item.url !== undefined) return fileNameFromUrl(item.url)
  const path = item.file ?? item.chart
  return path === undefined ? undefined : basename(path)
}

function readEntry(entry: NamedEntry, inputs: KubernetesInputs, cluster: ChartCluster): Manifest | null {
  const { item } = entry
  const isDownload = item.file === undefined && item.chart === undefined && item.content === undefined
  if (isDownload) return readDownload(entry, inputs, cluster)
  return isChartEntry(item) ? readChart(entry, null, inputs, cluster) : readLocalManifest(entry, inputs)
}

function readDownload(entry: NamedEntry, inputs: KubernetesInputs, cluster: ChartCluster): Manifest | null {
  const { item, location, name } = entry
  const { url, checksum } = item
  if (checksum === undefined) {
    const message = 'this download has no checksum, which muster needs to verify the file'
    return recordError(inputs.errors, location, message, 'add a checksum key with the SHA-256 of the file')
  }

  const sha256 = readChecksum(checksum, entry.providedName, entry.checksumLocation, inputs.bootstrapErrors)
  if (sha256 === null) return null

  if (!isChartEntry(item)) return { name, url: url ?? null, sha256 }
  const download = url === undefined ? null : { url, sha256 }
  return readChart(entry, download, inputs, cluster)
}

function readChart(
  { item, location, name }: NamedEntry,
  download: ChartDownload | null,
  inputs: KubernetesInputs,
  cluster: ChartCluster,
): Manifest | null {
  const valuesText = item.values ?? ''
  const plaintext = decrypt(
    { bytes: Buffer.from(valuesText), source: 'the text of `values`' },
    location,
    inputs,
  )?.toString()
  if (plaintext === undefined) return null

  const isDecrypted = plaintext !== valuesText || decryptedSoFar().includes(plaintext)
  const values = isDecrypted ? markDecrypted(plaintext) : item.values
  recordAdvice(helmValuesWarnings(plaintext, 'values'), location, inputs)

  const archive = item.file === undefined ? undefined : readManifestFile(item.file, location, inputs)
  if (archive === null) return null
  if (archive !== undefined) {
    recordAdvice(exposedFilesWarnings(extraValuesFiles(archive.bytes)), location, inputs)
  }
  const text = readChartEntry(name, { ...item, values }, archive?.bytes ?? download, cluster)
  if (typeof text !== 'string') return recordError(inputs.bootstrapErrors, location, text.message, text.hint)

  const sha256 = sha256Hex(text)
  const chart = { namespace: item.namespace ?? 'default', isRemote: item.chart !== undefined, download }
  inputs.localManifests.push({ name, sha256, text, chart })
  return { name, url: null, sha256 }
}

/** Reads a file or inline content. Errors are fatal only when forming a cluster, because members use the cluster's copy. */
function readLocalManifest(entry: NamedEntry, inputs: KubernetesInputs): Manifest | null {
  const { location, name } = entry
  const { file = '', content } = entry.item
  const raw =
    content === undefined
      ? readManifestFile(file, location, inputs)
      : { bytes: Buffer.from(content), source: `the content of ${name}` }
  if (raw === null) return null

  const plaintext = decrypt(raw, location, inputs)
  if (plaintext === null) return null

  const reading = readManifest(plaintext, raw.source)
  if (reading.kind === 'error') {
    return recordError(inputs.bootstrapErrors, location, reading.message, reading.hint)
  }
  recordAdvice(reading.warnings, location, inputs)
  recordAdvice(secretExposureWarnings(reading.text, decryptedSoFar(), raw.source), location, inputs)

  const text = content !== undefined && plaintext.equals(raw.bytes) ? content : reading.text
  const sha256 = sha256Hex(text)
  if (hasChecksumMismatch(entry, raw, sha256, inputs)) {
    const message = `does not match: ${raw.source} has the checksum ${sha256Hex(raw.bytes)}`
    const hint =
      'if the manifest is as intended, update the checksum or leave it out: local manifests do not need a checksum'
    return recordError(inputs.bootstrapErrors, entry.checksumLocation, message, hint)
  }

  inputs.localManifests.push({ name, sha256, text })
  return { name, url: null, sha256 }
}

/**
 * The configured checksum may match either the raw file, as `sha256sum` prints it, or the text after conversion to UTF-8
 * with Unix line endings, as `muster config print --plan` prints it.
 */
function hasChecksumMismatch(
  { item, providedName, checksumLocation }: NamedEntry,
  raw: ManifestBytes,
  textSha256: string,
  { bootstrapErrors }: KubernetesInputs,
): boolean {
  if (item.checksum === undefined) return false
  const expectedSha256 = readChecksum(
    item.checksum,
    basename(item.file ?? providedName),
    checksumLocation,
    bootstrapErrors,
  )
  return expectedSha256 !== null && expectedSha256 !== textSha256 && expectedSha256 !== sha256Hex(raw.bytes)
}

function decrypt(
  { bytes, source }: ManifestBytes,
  location: ConfigLocation,
  inputs: KubernetesInputs,
): Buffer | null {
  const plaintext = decryptIfEncrypted(Buffer.from(bytes))
  if ('hint' in plaintext) {
    return recordError(inputs.bootstrapErrors, location, `${source} ${plaintext.message}`, plaintext.hint)
  }
  return plaintext
}

function recordAdvice(
  warnings: readonly ManifestIssue[],
  { key }: ConfigLocation,
  { advice }: KubernetesInputs,
): void {
  for (const { message, hint } of warnings) {
    advice.push({ code: 'config.manifest', message: `${key}: ${message}`, hint })
  }
}

/**
 * Reduces a manifest's name to lower-case letters, digits and dashes. k3s uses the file name up to the first dot as the
 * name of a Kubernetes object, so the name must be valid in Kubernetes and have no dots.
 */
export const normalizeManifestName = (name: string): string =>
  name
    .replace(/\.(ya?ml|json)$/i, '')
    .replace(/(-v?\d+\.\d+\.\d+.*)?\.(tgz|tar\.gz)$/, '')
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
    .slice(0, MANIFEST_NAME_LENGTH_MAX)
    .replace(/^-+|-+$/g, '')

function readManifestFile(
  file: string,
  location: ConfigLocation,
  { bootstrapErrors: errors, filesInImage }: KubernetesInputs,
): ManifestBytes | null {
  if (filesInImage !== undefined && isAbsolute(file)) {
    // The map is empty until the OS image is unpacked, so a missing file is not an error here.
    const bytes = filesInImage.get(file)
    return bytes === undefined ? null : { bytes, source: `${file} of the system` }
  }

  const source = resolveRelativeToFile(location.file, file)
  const fileContent = readLimitedFile(source, errors, location, MANIFEST_BYTES_MAX, MANIFEST_TOO_LARGE)
  return fileContent === null ? null : { bytes: fileContent.bytes, source }
}

interface ManifestBytes {
  readonly bytes: Uint8Array
  readonly source: string
}

export interface KubernetesInputs extends SectionInputs {
  readonly kairos: ParsedKairosConfig
  /**
   * Errors that prevent this machine from forming a new cluster. An existing member still starts despite them, because
   * it uses the settings stored in the cluster.
   */
  readonly bootstrapErrors: ConfigIssue[]
  /** Whether the files are read for a machine that may already be a member, as the daemon does. */
  readonly mayBeMember?: boolean
  /**
   * Collects warnings that only the CLI shows, when a user checks or applies a configuration file. The daemon omits
   * them, so that they do not appear in `muster status` permanently.
   */
  readonly advice: HostProblem[]
  /** Collects the manifests that are inline in the configuration or in local files. */
  readonly localManifests: LocalManifest[]
  /** When a disk image is built: the contents of the manifest files inside the OS image, by absolute path. */
  readonly filesInImage?: ReadonlyMap<string, Uint8Array> | undefined
}
