/**
 * Derives the downloads for a new k3s or k0s version. It substitutes the version in the current URLs, and fetches the
 * checksums of that release.
 */

import type { SettingEdit } from '../../config/cluster/cluster-edits.ts'
import { fileNameFromUrl } from '../../config/reading/checksums.ts'
import { defaultFiles } from '../../config/reading/config-files.ts'
import { buildOriginOptions, readConfig } from '../../config.ts'
import { errorText } from '../../core/base/error-text.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { type KubernetesSettings, parseK3sVersion } from '../../core/kubernetes/settings.ts'
import { readMachineEnvironment } from '../../host/base/environment/machine-environment.ts'
import { findChecksum } from '../../host/base/files/checksum-list.ts'
import { temporaryCaBundle } from '../../host/base/outbound/ca-bundle.ts'
import { goOutboundVariables, isCausedByProxy, PROXY_HINT } from '../../host/base/outbound/proxies.ts'
import { OUTBOUND_NAMES, outboundVariables, type Variables } from '../../host/base/outbound/settings.ts'
import { fetchText } from '../../host/downloads/fetch-text.ts'
import type { Context } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'

interface ReleaseEdits {
  readonly edits: readonly SettingEdit[]
  readonly note: string | null
}

const NO_EDITS: ReleaseEdits = { edits: [], note: null }

/** Returns the extra edits that point the downloads at the new version, if `edits` change `distribution.version`. */
export async function deriveDownloadEdits(
  { k3s, distribution }: ClusterSettings,
  edits: readonly SettingEdit[],
  context: Context,
): Promise<ReleaseEdits> {
  const versionEdit = edits.findLast(({ kind, key }) => kind === 'set' && key === 'distribution.version')
  const isEdited = (section: string): boolean => edits.some(({ key }) => `${key}.`.startsWith(`${section}.`))
  if (k3s === null || versionEdit?.kind !== 'set' || isEdited('distribution.download')) return NO_EDITS

  const oldVersion = k3s.version
  const version = versionEdit.value.trim()
  // Leave the download settings alone if the Kubernetes version is unchanged or invalid. An invalid version is reported
  // later, when the settings are validated.
  if (version === oldVersion || parseK3sVersion(version)?.kind !== distribution) return NO_EDITS

  if (distribution === 'k3s' && k3s.artefacts.every(({ url }) => url === null)) {
    // The k3s version is changing, so remove any configured checksums. They would not match the new binaries.
    const edits = k3s.artefacts.length === 0 ? [] : [{ kind: 'unset' as const, key: 'distribution.download' }]
    return {
      edits,
      note: `Machines that do not have ${version} download it from a server in the cluster, or otherwise from the official release.`,
    }
  }

  if (oldVersion === null || k3s.artefacts.length === 0) {
    const note = `distribution.download is not set, so every machine must have ${version} already. \`muster ${distribution} upgrade FILE\` distributes the binary.`
    return { edits: [], note }
  }

  const releaseFiles = new ReleaseFiles(oldVersion, version, distribution, context)
  const download: Record<string, object> = {}
  for (const { arch, url } of k3s.artefacts) download[arch] = await releaseFiles.resolveFile(url, arch)
  const images = isEdited('distribution.images') ? null : await releaseFiles.resolveImages(k3s.images)

  return {
    edits: [
      { kind: 'set', key: 'distribution.download', value: JSON.stringify(download) },
      ...(images === null
        ? []
        : [{ kind: 'set' as const, key: 'distribution.images', value: JSON.stringify(images) }]),
    ],
    note: null,
  }
}

/** Resolves the URLs and checksums of a new release from the URLs of the current release. */
class ReleaseFiles {
  readonly #oldVersion: string
  readonly #newVersion: string
  readonly #isK3s: boolean
  readonly #context: Context
  readonly #checksumLists = new Map<string, Promise<string>>()

  constructor(oldVersion: string, version: string, distribution: string, context: Context) {
    this.#oldVersion = oldVersion
    this.#newVersion = version
    this.#isK3s = distribution === 'k3s'
    this.#context = context
  }

  async resolveFile(
    url: string | null,
    arch: string,
  ): Promise<{ readonly url: string; readonly checksum: string }> {
    const newUrl = url === null ? null : this.#urlForNewVersion(url)
    if (url === null || newUrl === null || newUrl === url) {
      const reason = url === null ? 'came from a file' : `has a URL without its version`
      throw this.#downloadError(`${this.#oldVersion} ${reason}, so the URL of ${this.#newVersion} is unknown`)
    }
    return { url: newUrl, checksum: await this.#fetchChecksum(newUrl, arch) }
  }

  /**
   * Returns the list of container image archives, with URLs and checksums updated for the new Kubernetes version.
   * Returns null if no archive's URL contains the old version.
   */
  async resolveImages(currentImages: KubernetesSettings['images']): Promise<object[] | null> {
    const releaseImages = currentImages.filter(
      ({ url }) => url !== null && this.#urlForNewVersion(url) !== url,
    )
    if (releaseImages.length === 0) return null

    return await Promise.all(
      currentImages.map(async (image) => {
        const { name, url, sha256 } = image
        if (url === null || !releaseImages.includes(image)) {
          return { name, ...(url && { url }), checksum: sha256 }
        }

        const arch = ['arm64', 'arm'].find((candidate) => fileNameFromUrl(url).includes(candidate)) ?? 'amd64'
        const file = await this.resolveFile(url, arch)
        // In the file names of image archives, the `+` of a version is written as `-`.
        const toFileNameVersion = (version: string): string => version.replace('+', '-')
        return {
          name: name.replaceAll(toFileNameVersion(this.#oldVersion), toFileNameVersion(this.#newVersion)),
          ...file,
        }
      }),
    )
  }

  #urlForNewVersion(url: string): string {
    return url
      .replaceAll(this.#oldVersion, this.#newVersion)
      .replaceAll(encodeURIComponent(this.#oldVersion), encodeURIComponent(this.#newVersion))
  }

  async #fetchChecksum(url: string, arch: string): Promise<string> {
    const listUrl = new URL(this.#isK3s ? `sha256sum-${arch}.txt` : 'sha256sums.txt', url).href
    const listText = this.#checksumLists.get(listUrl) ?? this.#fetchChecksumList(listUrl)
    this.#checksumLists.set(listUrl, listText)

    const entry = findChecksum(await listText, fileNameFromUrl(url))
    if ('sha256' in entry) return entry.sha256
    throw this.#downloadError(
      `the list of checksums of ${this.#newVersion} ${entry.error} for ${JSON.stringify(fileNameFromUrl(url))}`,
    )
  }

  async #fetchChecksumList(url: string): Promise<string> {
    try {
      return await fetchText(
        url,
        readDownloadOptions(this.#context),
        this.#context.io.timeout(CHECKSUM_FETCH_TIMEOUT_MS),
      )
    } catch (error) {
      const message = `cannot get the checksums of ${this.#newVersion}: ${errorText(error)}`
      throw isCausedByProxy(error)
        ? new CliError('MUSTER_E_NOT_REACHED', message, PROXY_HINT)
        : this.#downloadError(message)
    }
  }

  #downloadError(message: string): CliError {
    const kind = this.#isK3s ? 'k3s' : 'k0s'
    return new CliError(
      'MUSTER_E_NOT_REACHED',
      message,
      `check the version for typos. If it is correct, pass the binary as a file: \`muster ${kind} upgrade ./${kind}\`. You can also set the download URL: distribution.download '{amd64: {url: …, checksum: …}}'`,
    )
  }
}

const CHECKSUM_FETCH_TIMEOUT_MS = 60_000

/** Returns the proxy and CA settings for downloads from this machine. */
export function readDownloadOptions({ io: { env } }: Context): Parameters<typeof fetchText>[1] {
  try {
    return buildOriginOptions(readConfig({ files: [], env, flags: {}, mayBeMember: true }))
  } catch {
    // A machine's proxy also applies while its configuration has an error.
    const { local: localFiles, cloud: cloudFiles } = defaultFiles('/')
    const isMachine = localFiles.length + cloudFiles.length > 0
    return { caFile: null, env: isMachine ? readMachineEnvironment(env).outbound : outboundVariables(env) }
  }
}

/** Returns the environment for Helm and kustomize, so that they use the same proxy and CAs as muster. */
export function downloaderEnvironment(context: Context): Variables {
  const { env } = readDownloadOptions(context)
  // Go falls back to a lower-case variable, which may hold a value that muster has replaced or turned off.
  const clearedVariables = Object.fromEntries(OUTBOUND_NAMES.map((name) => [name, undefined]))
  return {
    ...context.io.env,
    ...clearedVariables,
    ...goOutboundVariables({ ...env, ORIGIN_CA_BUNDLE: temporaryCaBundle(env) }),
  }
}
