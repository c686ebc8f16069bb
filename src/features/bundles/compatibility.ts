/** Checks whether a bundle suits this machine and its cluster. */
import type { Explanation } from '../../core/base/problem.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import type { EtcdArchives } from '../../host/distribution/etcd/release.ts'
import type { BundledFile, BundleManifest } from './manifest.ts'

export interface BundleTarget {
  /** The plan's settings, or the configured settings before there is a plan. */
  readonly settings: ClusterSettings
  readonly etcd: EtcdArchives
  readonly isFormed: boolean
  /** This machine's GOARCH name, or null if Kubernetes is not available for its CPU. */
  readonly arch: string | null
}

/**
 * Returns why an offline bundle cannot be loaded, or null. Before the cluster has formed, the bundle must contain the
 * files that the configuration names, because the machines cannot start without them. Afterwards, different versions
 * are accepted, because they may be meant for an upgrade.
 */
export function findIncompatibility(
  manifest: BundleManifest,
  { settings, etcd, isFormed, arch }: BundleTarget,
): Explanation | null {
  const { distribution, files } = manifest
  const binaries = files.filter(({ what }) => what === 'program')

  if (binaries.length > 0 && distribution.kind !== settings.distribution) {
    return {
      message: `the bundle contains ${distribution.kind}, but this cluster runs ${settings.distribution}`,
      hint: 'create the bundle from the configuration that this cluster’s machines use',
    }
  }
  if (binaries.length > 0 && !binaries.some((file) => file.arch === arch)) {
    return {
      message: `the bundle contains ${distribution.kind} for ${binaries.map((file) => file.arch).join(', ')}, but this machine is ${arch ?? process.arch}`,
      hint: `make a bundle with \`--arch ${arch ?? process.arch}\`, or load this bundle on a machine with a matching architecture`,
    }
  }

  if (isFormed || !files.some(isForDistribution)) return null
  const required =
    settings.k3s === null ? requiredEtcdFiles(etcd, arch) : requiredKubernetesFiles(settings.k3s, arch)
  const missing = required.filter(({ sha256 }) => !containsChecksum(files, sha256))
  if (missing.length === 0) return null

  const bundledVersion = distribution.version ?? distribution.kind
  return {
    message: `the bundle is missing files that this machine’s configuration requires (${missing.map(({ name }) => name).join(', ')}), and was made for ${bundledVersion}`,
    hint: 'create a bundle from the machines’ current configuration, or apply the bundle’s configuration to all machines',
  }
}

const isForDistribution = ({ what }: BundledFile): boolean => what === 'program' || what === 'images'

const containsChecksum = (files: readonly BundledFile[], sha256: string): boolean =>
  files.some((file) => file.sha256 === sha256)

interface RequiredFile {
  readonly name: string
  readonly sha256: string
}

const requiredEtcdFiles = (etcd: EtcdArchives, arch: string | null): RequiredFile[] =>
  etcd.filter((artefact) => artefact.arch === arch).map(({ sha256 }) => ({ name: 'etcd', sha256 }))

function requiredKubernetesFiles(settings: KubernetesSettings, arch: string | null): RequiredFile[] {
  const { version, artefacts, images, manifests = [] } = settings
  const binaries = artefacts.filter((artefact) => artefact.arch === arch)
  return [
    ...binaries.map(({ sha256 }) => ({ name: version ?? 'the program', sha256 })),
    ...images,
    ...manifests.filter(({ url }) => url !== null),
  ]
}
