/** Computes an app's change as a value. The preview prints it, the prompt asks about it, and execute-change.ts performs it. */
import { type Archive, archivesInUse } from '../../../core/kubernetes/app-archives.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import type { AppObject } from '../app-report.ts'
import { wholeApp } from '../manifest-content.ts'
import { without } from '../object-identity.ts'
import { sharedWith } from './app-name.ts'
import { fateOf, lacksHeading, leftoverDeletions, straysOf, unknownDeletions } from './deletions.ts'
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

export function computeChange(present: Present, target: Target, images: Images): AppChange {
  const { name, old } = present
  const sha256 = sha256Hex(target.text)
  const isSameManifest = old?.sha256 === sha256
  const before = objectsBefore(present, target, isSameManifest)
  const missing = straysOf(old, 'deleted')
  const deletions = withChartDeletions(manifestDeletions(present, before, target), target)
  const reinstated = archivesToReinstate(present, images.stored)
  const uploaded = images.uploads.map(({ archive }) => archive)
  return {
    name,
    old,
    target,
    sha256,
    isSameManifest,
    uploads: images.uploads,
    reinstated,
    missing,
    hasNewImages: reinstated.length > 0 || !areInEffect(uploaded, present),
    added: addedObjects(before, missing, target),
    deleted: deletions.deleted,
    atRisk: deletions.atRisk,
    warnings: [
      ...deletions.lines,
      ...(isSameManifest ? [] : sharingWarnings(present, target)),
      ...(isSameManifest ? [] : (target.warnings ?? [])),
      ...chartWarnings(present, target),
      ...lostImageWarnings(present, images.stored),
    ],
  }
}

/** Returns the objects that Kubernetes has under the app's name, or null if they are unknown. */
function objectsBefore(
  { old, hasLeftovers }: Present,
  target: Target,
  isSameManifest: boolean,
): readonly AppObject[] | null {
  if (hasLeftovers !== false) return null
  if (old === undefined) return []
  if (isSameManifest) return target.objects
  return old.objects
}

function addedObjects(
  before: readonly AppObject[] | null,
  missing: readonly AppObject[],
  { chart, objects }: Target,
): readonly AppObject[] | null {
  if (chart !== undefined) return chart.added
  if (before === null) return null
  const existing = without(before, missing)
  return without(objects, existing)
}

interface Deletions extends Pick<AppChange, 'deleted' | 'atRisk'> {
  readonly lines: readonly string[]
}

/** Determines what Kubernetes deletes because the new manifest lacks it. */
function manifestDeletions(
  { name, old, others, hasLeftovers }: Present,
  before: readonly AppObject[] | null,
  target: Target,
): Deletions {
  if (before === null) {
    const line =
      hasLeftovers === false ? unknownDeletions(name) : leftoverDeletions(name, hasLeftovers === true)
    return { deleted: null, atRisk: wholeApp(name), lines: [line] }
  }
  const dropped = without(before, target.objects)
  const { deleted, lines } = fateOf(dropped, old, others, lacksHeading(name))
  return { deleted, atRisk: deleted, lines }
}

/** Adds what Helm deletes from the release. */
function withChartDeletions(deletions: Deletions, { chart }: Target): Deletions {
  if (chart === undefined) return deletions
  const atRisk = [...deletions.atRisk, ...chart.atRisk]
  if (deletions.deleted === null || chart.deleted === null) return { ...deletions, deleted: null, atRisk }
  return { ...deletions, deleted: [...deletions.deleted, ...chart.deleted], atRisk }
}

const sharingWarnings = ({ others }: Present, { objects }: Target): string[] =>
  others.flatMap((app) => sharedWith(app, objects) ?? [])

function chartWarnings({ name, old }: Present, { chart }: Target): readonly string[] {
  if (chart === undefined) return []
  const isTakeover = old === undefined && chart.release.rendered !== null
  if (!isTakeover) return chart.lines
  return [`muster takes over the existing Helm release ${chart.release.namespace}/${name}.`, ...chart.lines]
}

function lostImageWarnings({ archives }: Present, stored: readonly Archive[]): string[] {
  const lost = stored.filter((archive) => !hasArchive(archives, archive))
  return lost.map(({ images }) => `The cluster no longer has this version’s upload of ${images.join(', ')}.`)
}

const hasArchive = (all: readonly Archive[], wanted: Archive): boolean =>
  all.some(({ sha256 }) => sha256 === wanted.sha256)

const ownArchives = ({ name, archives }: Present): Archive[] => archives.filter(({ app }) => app === name)

function archivesToReinstate(present: Present, stored: readonly Archive[]): Archive[] {
  const own = ownArchives(present)
  const available = stored.filter((archive) => hasArchive(own, archive))
  return areInEffect(available, present) ? [] : available
}

/** Whether the app already has these archives, and no other archive has taken one of their tags. */
function areInEffect(wanted: readonly Archive[], present: Present): boolean {
  const own = ownArchives(present)
  for (const archive of wanted) {
    if (!hasArchive(own, archive)) return false
    for (const provider of archivesInUse(present.archives, new Set(archive.images))) {
      const isSameArchitecture = provider.architectures.some((each) => archive.architectures.includes(each))
      if (isSameArchitecture && !hasArchive(wanted, provider)) return false
    }
  }
  return true
}
