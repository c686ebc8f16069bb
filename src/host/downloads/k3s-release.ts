/** Finds the download URL and the checksum of the binary of a k3s release. */
import type { Artefact } from '../../core/file-sources.ts'
import {
  K3S_FILES,
  pinnedChecksum,
  type ReleaseArchitecture,
  type ReleaseSource,
  releaseUrl,
} from '../../core/kubernetes/k3s-release.ts'
import { asError } from '../base/as-error.ts'
import { findChecksum } from '../base/files/checksum-list.ts'
import { ContentError } from './errors.ts'
import { fetchText } from './fetch-text.ts'
import { type OriginOptions, originContentError, redactedUrl } from './origin.ts'

export interface ReleaseFile {
  readonly version: string
  readonly arch: ReleaseArchitecture
}

export const releaseArtefact = (
  source: ReleaseSource,
  { version, arch }: ReleaseFile,
  sha256: string,
): Artefact => ({
  name: `k3s ${version}`,
  url: releaseUrl(source, version, K3S_FILES[arch]),
  sha256,
  size: null,
})

/** The timeout for downloading the checksum list, which has only a few hundred bytes. */
const CHECKSUM_LIST_TIMEOUT_MS = 60_000

/**
 * Returns the pinned checksum, or else looks it up in the release's checksum list, which only TLS authenticates.
 * @throws ContentError
 */
export async function releaseChecksum(
  source: ReleaseSource,
  { version, arch }: ReleaseFile,
  origin: OriginOptions,
  signal: AbortSignal,
): Promise<string> {
  const pinned = pinnedChecksum(source, version, arch)
  if (pinned !== null) return pinned

  const name = `the checksum of k3s ${version}`
  const url = releaseUrl(source, version, `sha256sum-${arch}.txt`)
  if (url === null) {
    throw new ContentError(
      'MUSTER_E_CONTENT_NOBODY',
      `cannot get ${name}, because MUSTER_K3S_MIRROR is off`,
      'unset that variable, or set it to the URL of a mirror',
    )
  }

  const deadline = AbortSignal.any([signal, AbortSignal.timeout(CHECKSUM_LIST_TIMEOUT_MS)])
  const checksumList = await fetchText(url, { ...origin, requiresHttps: true }, deadline).catch(
    (error: unknown) => {
      throw originContentError(name, url, asError(asError(error).cause))
    },
  )

  const lookup = findChecksum(checksumList, K3S_FILES[arch])
  if ('sha256' in lookup) return lookup.sha256
  throw new ContentError(
    'MUSTER_E_CONTENT_CHECKSUM',
    `cannot get ${name}: the checksum list at ${redactedUrl(url)} ${lookup.error} for ${K3S_FILES[arch]}`,
    'check whether a login page or a proxy intercepts requests to that URL',
  )
}
