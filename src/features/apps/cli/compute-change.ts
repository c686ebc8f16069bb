/** Computes an app's change as a value. The preview and the prompt show it, and execute-change.ts performs it. */
import { type Archive, archivesInUse } from '../../../core/kubernetes/app-archives.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import type { AppObject } from '../app-report.ts'
import { wholeAppPlaceholder } from '../manifest-content.ts'
import { withoutObjects } from '../object-identity.ts'
import { sharedObjectsWarning } from './app-name.ts'
import {
  droppedObjectsHeading,
  leftoverDeletionsWarning,
  listStrays,
  predictDeletions,
  unknownDeletionsWarning,
} from './deletions.ts'
import type { OpenedArchive } from './image-archive.ts'
import type { AppTarget, InstalledAppState } from './types.ts'

export interface ChangeImages {
  readonly uploads: readonly OpenedArchive[]
  /** The archives of the version to which a rollback returns. */
  readonly storedArchives: readonly Archive[]
}

export interface AppChange
  extends Pick<InstalledAppState, 'name' | 'installedApp'>,
    Pick<ChangeImages, 'uploads'> {
  readonly target: AppTarget
  readonly sha256: string
  readonly isSameManifest: boolean
  readonly hasNewImages: boolean
  /** The stored archives that must take their tags back from newer ones. */
  readonly reinstatedArchives: readonly Archive[]
  /** The objects that someone has deleted since the app was applied. */
  readonly missingObjects: readonly AppObject[]
  /** Null if unknown. */
  readonly added: readonly AppObject[] | null
  readonly deleted: readonly AppObject[] | null
  /** Everything that may be deleted, even if `deleted` is unknown. */
  readonly objectsAtRisk: readonly AppObject[]
  /** What the user must confirm. */
  readonly warnings: readonly string[]
}

export function computeChange(
  installed: InstalledAppState,
  target: AppTarget,
  images: ChangeImages,
): AppChange {
  const { name, installedApp } = installed
  const sha256 = sha256Hex(target.text)
  const isSameManifest = installedApp?.sha256 === sha256
  const existingObjects = objectsBefore(installed, target, isSameManifest)
  const missing = listStrays(installedApp, 'deleted')
  const deletions = withChartDeletions(manifestDeletions(installed, existingObjects, target), target)
  const reinstated = archivesToReinstate(installed, images.storedArchives)
  const uploaded = images.uploads.map(({ archive }) => archive)

  return {
    name,
    installedApp,
    target,
    sha256,
    isSameManifest,
    uploads: images.uploads,
    reinstatedArchives: reinstated,
    missingObjects: missing,
    hasNewImages: reinstated.length > 0 || !areInEffect(uploaded, installed),
    added: addedObjects(existingObjects, missing, target),
    deleted: deletions.deleted,
    objectsAtRisk: deletions.objectsAtRisk,
    warnings: [
      ...deletions.lines,
      ...(isSameManifest ? [] : sharingWarnings(installed, target)),
      ...(isSameManifest ? [] : (target.warnings ?? [])),
      ...chartWarnings(installed, target),
      ...lostImageWarnings(installed, images.storedArchives),
    ],
  }
}

/** Returns the objects that Kubernetes has under the app's name, or null if they are unknown. */
function objectsBefore(
  { installedApp, hasLeftovers }: InstalledAppState,
  target: AppTarget,
  isSameManifest: boolean,
): readonly AppObject[] | null {
  if (hasLeftovers !== false) return null
  if (installedApp === undefined) return []
  if (isSameManifest) return target.objects
  return installedApp.objects
}

function addedObjects(
  existingObjects: readonly AppObject[] | null,
  missing: readonly AppObject[],
  { chart, objects }: AppTarget,
): readonly AppObject[] | null {
  if (chart !== undefined) return chart.added
  if (existingObjects === null) return null
  const existing = withoutObjects(existingObjects, missing)
  return withoutObjects(objects, existing)
}

interface Deletions extends Pick<AppChange, 'deleted' | 'objectsAtRisk'> {
  readonly lines: readonly string[]
}

/** Determines what Kubernetes deletes because the new manifest lacks it. */
function manifestDeletions(
  { name, installedApp, otherApps, hasLeftovers }: InstalledAppState,
  existingObjects: readonly AppObject[] | null,
  target: AppTarget,
): Deletions {
  if (existingObjects === null) {
    const line =
      hasLeftovers === false
        ? unknownDeletionsWarning(name)
        : leftoverDeletionsWarning(name, hasLeftovers === true)
    return { deleted: null, objectsAtRisk: wholeAppPlaceholder(name), lines: [line] }
  }

  const dropped = withoutObjects(existingObjects, target.objects)
  const { deleted, lines } = predictDeletions(dropped, installedApp, otherApps, droppedObjectsHeading(name))
  return { deleted, objectsAtRisk: deleted, lines }
}

/** Adds what Helm deletes from the release. */
function withChartDeletions(deletions: Deletions, { chart }: AppTarget): Deletions {
  if (chart === undefined) return deletions
  const atRisk = [...deletions.objectsAtRisk, ...chart.objectsAtRisk]
  if (deletions.deleted === null || chart.deleted === null) {
    return { ...deletions, deleted: null, objectsAtRisk: atRisk }
  }
  return { ...deletions, deleted: [...deletions.deleted, ...chart.deleted], objectsAtRisk: atRisk }
}

const sharingWarnings = ({ otherApps }: InstalledAppState, { objects }: AppTarget): string[] =>
  otherApps.flatMap((app) => sharedObjectsWarning(app, objects) ?? [])

function chartWarnings({ name, installedApp }: InstalledAppState, { chart }: AppTarget): readonly string[] {
  if (chart === undefined) return []
  const isTakeover = installedApp === undefined && chart.release.rendered !== null
  if (!isTakeover) return chart.warnings
  return [
    `muster takes over the existing Helm release ${chart.release.namespace}/${name}.`,
    ...chart.warnings,
  ]
}

function lostImageWarnings({ archives }: InstalledAppState, stored: readonly Archive[]): string[] {
  const lostArchives = stored.filter((archive) => !hasArchive(archives, archive))
  return lostArchives.map(
    ({ images }) => `The cluster no longer has this version’s upload of ${images.join(', ')}.`,
  )
}

const hasArchive = (archives: readonly Archive[], archive: Archive): boolean =>
  archives.some(({ sha256 }) => sha256 === archive.sha256)

const archivesOfApp = ({ name, archives }: InstalledAppState): Archive[] =>
  archives.filter(({ app }) => app === name)

function archivesToReinstate(installed: InstalledAppState, stored: readonly Archive[]): Archive[] {
  const appArchives = archivesOfApp(installed)
  const available = stored.filter((archive) => hasArchive(appArchives, archive))
  return areInEffect(available, installed) ? [] : available
}

/** Whether the app already has these archives, and no other archive has taken one of their tags. */
function areInEffect(desiredArchives: readonly Archive[], installed: InstalledAppState): boolean {
  const appArchives = archivesOfApp(installed)
  for (const archive of desiredArchives) {
    if (!hasArchive(appArchives, archive)) return false
    for (const provider of archivesInUse(installed.archives, new Set(archive.images))) {
      const isSameArchitecture = provider.architectures.some((architecture) =>
        archive.architectures.includes(architecture),
      )
      if (isSameArchitecture && !hasArchive(desiredArchives, provider)) return false
    }
  }
  return true
}
