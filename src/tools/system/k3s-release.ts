/** Adds the official k3s release to settings that specify no download, so that an offline bundle includes k3s. */
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { ReleaseArchitecture, ReleaseSource } from '../../core/kubernetes/k3s-release.ts'
import { releaseArtefact, releaseChecksum } from '../../host/downloads/k3s-release.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'

/** The default architectures. Both are included, because the target machines may differ from the build host. */
const DEFAULT_ARCHITECTURES: readonly ReleaseArchitecture[] = ['amd64', 'arm64']

/**
 * Adds the official k3s download to cluster settings that specify no download.
 * @param architectures the target architectures, or an empty list for amd64 and arm64 @throws ContentError
 */
export async function withOfficialK3sRelease(
  settings: ClusterSettings,
  architectures: readonly ReleaseArchitecture[],
  source: ReleaseSource,
  origin: OriginOptions,
  signal: AbortSignal,
): Promise<ClusterSettings> {
  const { k3s } = settings
  if (k3s === null || k3s.artefacts.length > 0) return settings

  const version = k3s.version ?? source.tested.version
  const artefacts = await Promise.all(
    (architectures.length > 0 ? architectures : DEFAULT_ARCHITECTURES).map(async (arch) => {
      const sha256 = await releaseChecksum(source, { version, arch }, origin, signal)
      return { arch, sha256, url: releaseArtefact(source, { version, arch }, sha256).url }
    }),
  )

  return { ...settings, k3s: { ...k3s, version, artefacts } }
}
