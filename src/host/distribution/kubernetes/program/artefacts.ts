/** Which files the settings name by checksum, and which stay on this disk. */
import { type KubernetesSettings, manifestsOf } from '../../../../core/kubernetes/settings.ts'
import type { LastStart } from '../start/last-start.ts'
import { ownArchitecture } from './elf.ts'

export interface NamedArtefacts {
  /** SHA-256 of the program for this architecture. */
  readonly own: string | null
  /** Other machines' files included. */
  readonly all: readonly string[]
}

export function artefactsOf({ artefacts, images }: KubernetesSettings): NamedArtefacts {
  const architecture = ownArchitecture()
  return {
    own: artefacts.find(({ arch }) => arch === architecture)?.sha256 ?? null,
    all: [...artefacts, ...images].map(({ sha256 }) => sha256),
  }
}

/** Of the settings, of what runs, and of what ran before: a person may go back. Manifests never do. */
export function keptArtefacts(named: readonly KubernetesSettings[], started: LastStart | null): string[] {
  const ran = started === null ? [] : [...started.artefacts, ...started.before]
  const manifests = named.flatMap(manifestsOf).map(({ sha256 }) => sha256)
  return [
    ...new Set([...named.flatMap((settings) => artefactsOf(settings).all), ...manifests, ...ran]),
  ].sort()
}

/** @param supplied SHA-256 of a download that the settings do not name */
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
