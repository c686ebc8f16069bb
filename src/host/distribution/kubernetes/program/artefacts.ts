/** Determines which binaries and image archives the settings refer to, and which must be kept on this machine. */
import { type KubernetesSettings, manifestsOf } from '../../../../core/kubernetes/settings.ts'
import type { LastStart } from '../start/last-start.ts'
import { ownArchitecture } from './elf.ts'

export interface NamedArtefacts {
  /** SHA-256 of the program for this architecture. */
  readonly own: string | null
  /** The SHA-256 of every binary and image archive in the settings, including other architectures. */
  readonly all: readonly string[]
}

export function artefactsOf({ artefacts, images }: KubernetesSettings): NamedArtefacts {
  const architecture = ownArchitecture()
  return {
    own: artefacts.find(({ arch }) => arch === architecture)?.sha256 ?? null,
    all: [...artefacts, ...images].map(({ sha256 }) => sha256),
  }
}

/** Returns the checksums of configured and running files, and of the previous binary and images for a rollback. */
export function keptArtefacts(named: readonly KubernetesSettings[], started: LastStart | null): string[] {
  const ran = started === null ? [] : [...started.artefacts, ...started.before]
  const manifests = named.flatMap(manifestsOf).map(({ sha256 }) => sha256)
  return [
    ...new Set([...named.flatMap((settings) => artefactsOf(settings).all), ...manifests, ...ran]),
  ].sort()
}

/** Returns the file checksums to record for a start. `supplied` is that of a k3s which the settings do not list. */
export function artefactsToNote(
  settings: KubernetesSettings,
  last: LastStart | null,
  supplied: string | null = null,
): Pick<LastStart, 'artefacts' | 'before'> {
  const artefacts = [...artefactsOf(settings).all, ...(supplied === null ? [] : [supplied])].sort()
  if (last === null) return { artefacts, before: [] }
  const isSame = last.artefacts.join() === artefacts.join()
  return { artefacts, before: isSame ? last.before : last.artefacts }
}
