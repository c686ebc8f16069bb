/**
 * Derives the downloads for a new k3s or k0s version. It substitutes the version in the current URLs, and fetches the
 * checksums of that release.
 */

import type { SettingEdit } from '../../config/cluster/cluster-edits.ts'
import { fileNameOf } from '../../config/reading/checksums.ts'
import { defaultFiles } from '../../config/reading/config-files.ts'
import { originOptionsOf, readConfig } from '../../config.ts'
import { errorText } from '../../core/base/error-text.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { type KubernetesSettings, k3sVersion } from '../../core/kubernetes/settings.ts'
import { machineEnvironment } from '../../host/base/environment/machine-environment.ts'
import { checksumIn } from '../../host/base/files/checksum-list.ts'
import { temporaryCaBundle } from '../../host/base/outbound/ca-bundle.ts'
import { goVariables, isCausedByProxy, PROXY_HINT } from '../../host/base/outbound/proxies.ts'
import { OUTBOUND_NAMES, outboundVariables, type Variables } from '../../host/base/outbound/settings.ts'
import { fetchText } from '../../host/downloads/fetch-text.ts'
import type { Context } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'

interface ReleaseEdits {
  readonly edits: readonly SettingEdit[]
  readonly note: string | null
}

const NOTHING: ReleaseEdits = { edits: [], note: null }

export async function downloadsOfRelease(
  { k3s, distribution }: ClusterSettings,
  edits: readonly SettingEdit[],
  context: Context,
): Promise<ReleaseEdits> {
  const wanted = edits.findLast(({ kind, key }) => kind === 'set' && key === 'distribution.version')
  const isEdited = (section: string): boolean => edits.some(({ key }) => `${key}.`.startsWith(`${section}.`))
  if (k3s === null || wanted?.kind !== 'set' || isEdited('distribution.download')) return NOTHING
  const before = k3s.version
  const version = wanted.value.trim()
  // Leave the download settings alone if the Kubernetes version is unchanged or invalid. An invalid version is reported
  // later, when the settings are validated.
  if (version === before || k3sVersion(version)?.kind !== distribution) return NOTHING
  if (distribution === 'k3s' && k3s.artefacts.every(({ url }) => url === null)) {
    // The k3s version is changing, so remove any configured checksums. They would not match the new binaries.
    const edits = k3s.artefacts.length === 0 ? [] : [{ kind: 'unset' as const, key: 'distribution.download' }]
    return {
      edits,
      note: `Machines that do not have ${version} download it from a server in the cluster, or otherwise from the official release.`,
    }
  }
  if (before === null || k3s.artefacts.length === 0) {
    const note = `distribution.download is not set, so every machine must have ${version} already. \`muster ${distribution} upgrade FILE\` distributes the binary.`
    return { edits: [], note }
  }
  const next = new ReleaseFiles(before, version, distribution, context)
  const download: Record<string, object> = {}
  for (const { arch, url } of k3s.artefacts) download[arch] = await next.file(url, arch)
  const images = isEdited('distribution.images') ? null : await next.images(k3s.images)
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

class ReleaseFiles {
  readonly #before: string
  readonly #version: string
  readonly #isK3s: boolean
  readonly #context: Context
  readonly #lists = new Map<string, Promise<string>>()

  constructor(before: string, version: string, distribution: string, context: Context) {
    this.#before = before
    this.#version = version
    this.#isK3s = distribution === 'k3s'
    this.#context = context
  }

  async file(url: string | null, arch: string): Promise<{ readonly url: string; readonly checksum: string }> {
    const next = url === null ? null : this.#follow(url)
    if (url === null || next === null || next === url) {
      const where = url === null ? 'came from a file' : `has a URL without its version`
      throw this.#refused(`${this.#before} ${where}, so the URL of ${this.#version} is unknown`)
    }
    return { url: next, checksum: await this.#checksum(next, arch) }
  }

  /**
   * Returns the list of container image archives, with URLs and checksums updated for the new Kubernetes version.
   * Returns null if no archive's URL contains the old version.
   */
  async images(before: KubernetesSettings['images']): Promise<object[] | null> {
    const ofRelease = before.filter(({ url }) => url !== null && this.#follow(url) !== url)
    if (ofRelease.length === 0) return null
    return await Promise.all(
      before.map(async (image) => {
        const { name, url, sha256 } = image
        if (url === null || !ofRelease.includes(image)) return { name, ...(url && { url }), checksum: sha256 }
        const arch = ['arm64', 'arm'].find((each) => fileNameOf(url).includes(each)) ?? 'amd64'
        const file = await this.file(url, arch)
        // In the file names of image archives, the `+` of a version is written as `-`.
        const plain = (version: string): string => version.replace('+', '-')
        return { name: name.replaceAll(plain(this.#before), plain(this.#version)), ...file }
      }),
    )
  }

  #follow(url: string): string {
    return url
      .replaceAll(this.#before, this.#version)
      .replaceAll(encodeURIComponent(this.#before), encodeURIComponent(this.#version))
  }

  async #checksum(url: string, arch: string): Promise<string> {
    const list = new URL(this.#isK3s ? `sha256sum-${arch}.txt` : 'sha256sums.txt', url).href
    const fetched = this.#lists.get(list) ?? this.#fetch(list)
    this.#lists.set(list, fetched)
    const found = checksumIn(await fetched, fileNameOf(url))
    if ('sha256' in found) return found.sha256
    throw this.#refused(
      `the list of checksums of ${this.#version} ${found.error} for ${JSON.stringify(fileNameOf(url))}`,
    )
  }

  async #fetch(url: string): Promise<string> {
    try {
      return await fetchText(url, proxyAndCa(this.#context), this.#context.io.timeout(WAIT_MS))
    } catch (error) {
      const message = `cannot get the checksums of ${this.#version}: ${errorText(error)}`
      throw isCausedByProxy(error)
        ? new CliError('MUSTER_E_NOT_REACHED', message, PROXY_HINT)
        : this.#refused(message)
    }
  }

  #refused(message: string): CliError {
    const kind = this.#isK3s ? 'k3s' : 'k0s'
    return new CliError(
      'MUSTER_E_NOT_REACHED',
      message,
      `check the version for typos. If it is correct, pass the binary as a file: \`muster ${kind} upgrade ./${kind}\`. You can also set the download URL: distribution.download '{amd64: {url: …, checksum: …}}'`,
    )
  }
}

const WAIT_MS = 60_000

export function proxyAndCa({ io: { env } }: Context): Parameters<typeof fetchText>[1] {
  try {
    return originOptionsOf(readConfig({ files: [], env, flags: {}, mayBeMember: true }))
  } catch {
    // A machine's proxy also applies while its configuration has an error.
    const { own, cloud } = defaultFiles('/')
    const isMachine = own.length + cloud.length > 0
    return { caFile: null, env: isMachine ? machineEnvironment(env).outbound : outboundVariables(env) }
  }
}

/** Returns the environment for Helm and kustomize, so that they use the same proxy and CAs as muster. */
export function downloaderEnvironment(context: Context): Variables {
  const { env } = proxyAndCa(context)
  // Go falls back to a lower-case variable, which may hold a value that muster has replaced or turned off.
  const unset = Object.fromEntries(OUTBOUND_NAMES.map((name) => [name, undefined]))
  return { ...context.io.env, ...unset, ...goVariables({ ...env, ORIGIN_CA_BUNDLE: temporaryCaBundle(env) }) }
}
