/** Determines which binaries and image archives the settings refer to, and which must be kept on this machine. */
import { type KubernetesSettings, manifestsOf } from '../../../../core/kubernetes/settings.ts'
import type { LastStart } from '../start/last-start.ts'
import { hostArchitecture } from './elf.ts'

export interface NamedArtefacts {
  /** The expected SHA-256 of the k3s or k0s binary for this CPU architecture, or null if the settings list none. */
  readonly localBinary: string | null
  /** The SHA-256 of every k3s or k0s binary and image archive that the cluster settings list, for all architectures. */
  readonly allChecksums: readonly string[]
}

export function resolveArtefacts({ artefacts, images }: KubernetesSettings): NamedArtefacts {
  const architecture = hostArchitecture()
  return {
    localBinary: artefacts.find(({ arch }) => arch === architecture)?.sha256 ?? null,
    allChecksums: [...artefacts, ...images].map(({ sha256 }) => sha256),
  }
}

/**
 * Returns the checksums of the downloads to keep: the files that the settings list, the files in use, and the previous
 * binary and images, which a rollback needs.
 */
export function keptArtefacts(
  settingsList: readonly KubernetesSettings[],
  lastStart: LastStart | null,
): string[] {
  const usedChecksums = lastStart === null ? [] : [...lastStart.artefacts, ...lastStart.before]
  const manifests = settingsList.flatMap(manifestsOf).map(({ sha256 }) => sha256)
  return [
    ...new Set([
      ...settingsList.flatMap((settings) => resolveArtefacts(settings).allChecksums),
      ...manifests,
      ...usedChecksums,
    ]),
  ].sort()
}

/**
 * Returns the checksums of the binaries and images in these settings, for all architectures, and those of the previous
 * version, so that both sets stay on disk. `downloadedSha256` is the checksum of an automatically downloaded k3s binary.
 */
export function artefactsToRecord(
  settings: KubernetesSettings,
  previousStart: LastStart | null,
  downloadedSha256: string | null = null,
): Pick<LastStart, 'artefacts' | 'before'> {
  const artefacts = [
    ...resolveArtefacts(settings).allChecksums,
    ...(downloadedSha256 === null ? [] : [downloadedSha256]),
  ].sort()
  if (previousStart === null) return { artefacts, before: [] }
  const isSame = previousStart.artefacts.join() === artefacts.join()
  return { artefacts, before: isSame ? previousStart.before : previousStart.artefacts }
}
