/** Computes an app's change as a value. The preview prints it, the prompt asks about it, and execute-change.ts performs it. */
import { type Archive, archivesInUse } from '../../../core/kubernetes/app-archives.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import type { AppObject } from '../app-report.ts'
import { wholeApp } from '../manifest-content.ts'
import { sharedWith } from './app-name.ts'
import { fateOf, lacksHeading, leftoverDeletions, straysOf, unknownDeletions, without } from './deletions.ts'
import type { GivenArchive } from './image-archive.ts'
import type { Present, Target } from './types.ts'

export interface Images {
  readonly uploads: readonly GivenArchive[]
  /** The archives of the version to which a rollback returns. */
  readonly stored: readonly Archive[]
}

export interface AppChange extends Pick<Present, 'name' | 'old'>, Pick<Images, 'uploads'> {
  readonly target: Target
  readonly sha256: string
  readonly isSameManifest: boolean
  readonly hasNewImages: boolean
  /** The stored archives that must take their tags back from newer ones. */
  readonly reinstated: readonly Archive[]
  /** The objects that someone has deleted since the app was applied. */
  readonly missing: readonly AppObject[]
  /** Null if unknown. */
  readonly added: readonly AppObject[] | null
  readonly deleted: readonly AppObject[] | null
  /** Everything that may be deleted, even if `deleted` is unknown. */
  readonly atRisk: readonly AppObject[]
  /** What the user must confirm. */
  readonly warnings: readonly string[]
}

export function computeChange(present: Present, target: Target, { uploads, stored }: Images): AppChange {
  const { name, old, others, hasLeftovers, archives } = present
  const { chart, objects } = target
  const sha256 = sha256Hex(target.text)
  const isSameManifest = old?.sha256 === sha256
  const before = hasLeftovers ? null : old === undefined ? [] : isSameManifest ? objects : old.objects
  const missing = straysOf(old, 'deleted')
  const fate = fateOf(without(before ?? [], objects), old, others, lacksHeading(name))
  const isIn =
    (all: readonly Archive[]) =>
    (one: Archive): boolean =>
      all.some((each) => each.sha256 === one.sha256)
  const isOwn = isIn(archives.filter(({ app }) => app === name))
  const areInEffect = (these: readonly Archive[]): boolean =>
    these.every(
      (one) =>
        isOwn(one) &&
        archivesInUse(archives, new Set(one.images))
          .filter(({ architectures }) => architectures.some((each) => one.architectures.includes(each)))
          .every(isIn(these)),
    )
  const reinstated = areInEffect(stored.filter(isOwn)) ? [] : stored.filter(isOwn)
  const lost = stored.filter((one) => !isIn(archives)(one))
  return {
    name,
    old,
    target,
    sha256,
    isSameManifest,
    uploads,
    reinstated,
    missing,
    hasNewImages: reinstated.length > 0 || !areInEffect(uploads.map(({ archive }) => archive)),
    added: chart ? chart.added : before && without(objects, without(before, missing)),
    deleted: before === null || chart?.deleted === null ? null : [...fate.deleted, ...(chart?.deleted ?? [])],
    atRisk: [...(before === null ? wholeApp(name) : fate.deleted), ...(chart?.atRisk ?? [])],
    warnings: [
      ...(before === null ? [hasLeftovers ? leftoverDeletions(name) : unknownDeletions(name)] : fate.lines),
      ...(isSameManifest ? [] : others.flatMap((app) => sharedWith(app, objects) ?? [])),
      ...(old === undefined && chart?.release.rendered != null
        ? [`muster takes over the existing Helm release ${chart.release.namespace}/${name}.`]
        : []),
      ...(chart?.lines ?? []),
      ...lost.map(({ images }) => `The cluster no longer has this version’s upload of ${images.join(', ')}.`),
    ],
  }
}
