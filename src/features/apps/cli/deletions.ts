/** Describes which objects Kubernetes deletes when a manifest is changed or removed. */

import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { type AppObject, type AppReport, formatAppObject, type Stray } from '../app-report.ts'
import { commonObjects, withoutObjects } from '../object-identity.ts'

export const listStrays = (app: Pick<AppReport, 'strays'> | undefined, fate: Stray['fate']): AppObject[] =>
  (app?.strays ?? []).flatMap((stray) => (stray.fate === fate ? [stray.object] : []))

export const formatAppObjects = (objects: readonly AppObject[]): string =>
  joinNames(objects.map(formatAppObject))

/**
 * Determines which Kubernetes objects are deleted when they are removed from an app's manifest. Objects that now belong
 * to another app are kept.
 */
export function predictDeletions(
  dropped: readonly AppObject[],
  app: AppReport | undefined,
  otherApps: readonly AppReport[],
  heading: string,
): { readonly deleted: AppObject[]; readonly lines: string[] } {
  const takenOver = commonObjects(dropped, listStrays(app, 'taken'))
  const deletedNamespaces = new Set(
    withoutObjects(dropped, takenOver).flatMap(({ kind, name }) => (kind === 'Namespace' ? name : [])),
  )

  // Objects in a deleted Namespace are deleted with it, even if another app owns them.
  const keptObjects = takenOver.filter(
    ({ namespace }) => namespace === null || !deletedNamespaces.has(namespace),
  )
  const deleted = withoutObjects(dropped, keptObjects)

  const lines = [
    ...(deleted.length === 0 ? [] : [heading, ...deletionLines(deleted, otherApps)]),
    ...(keptObjects.length === 0
      ? []
      : [
          `Kubernetes keeps what another app has taken over: ${sanitizeText(formatAppObjects(keptObjects))}.`,
        ]),
  ]
  return { deleted, lines }
}

export const droppedObjectsHeading = (name: string): string =>
  `The new manifest of ${name} lacks these objects. Kubernetes deletes them:`

/**
 * The Kubernetes kinds whose deletion also destroys other data. The prompt lists all such
 * objects, and lists them first.
 */
const DATA_LOSS_BY_KIND: ReadonlyMap<string, string> = new Map([
  ['Namespace', 'with everything in it, volumes too'],
  ['PersistentVolumeClaim', 'with the data on its volume'],
  ['PersistentVolume', 'perhaps with its data'],
  ['CustomResourceDefinition', 'with all objects of that kind'],
  ['HelmChart', 'with everything that the chart installed, volumes too'],
])
const HARMLESS_OBJECTS_LISTED_MAX = 20

/** Lists the objects to delete, and notes which of the remaining apps still use them. */
export function deletionLines(deleted: readonly AppObject[], otherApps: readonly AppReport[]): string[] {
  const isUsedBy = (object: AppObject, { objects }: AppReport): boolean =>
    commonObjects([object], objects ?? []).length > 0 ||
    (object.kind === 'Namespace' && (objects ?? []).some(({ namespace }) => namespace === object.name))

  const formatDeletion = (object: AppObject): string => {
    const userNames = otherApps.filter((app) => isUsedBy(object, app)).map(({ name }) => name)
    const usageNote =
      userNames.length === 0
        ? []
        : [`although ${userNames.join(' and ')} ${userNames.length === 1 ? 'uses' : 'use'} it`]
    return `  ${sanitizeText([formatAppObject(object), DATA_LOSS_BY_KIND.get(object.kind) ?? [], usageNote].flat().join(', '))}`
  }

  const destructive = deleted.filter(({ kind }) => DATA_LOSS_BY_KIND.has(kind))
  const harmless = withoutObjects(deleted, destructive)
  const overflowLines =
    harmless.length > HARMLESS_OBJECTS_LISTED_MAX
      ? [`  and ${harmless.length - HARMLESS_OBJECTS_LISTED_MAX} more`]
      : []
  return [
    ...[...destructive, ...harmless.slice(0, HARMLESS_OBJECTS_LISTED_MAX)].map(formatDeletion),
    ...overflowLines,
  ]
}

export const unknownDeletionsWarning = (name: string): string =>
  `No server can tell which objects ${name} has now. Objects missing from the new manifest are deleted, with their volumes.`

/** @param isCertain false if no server can tell whether there are leftovers */
export function leftoverDeletionsWarning(name: string, isCertain: boolean): string {
  const finding = isCertain
    ? `Kubernetes still has objects of an earlier app named ${name}, whose manifest muster does not have.`
    : `No server can tell whether Kubernetes still has objects of an earlier app named ${name}.`
  return `${finding} Objects missing from the new manifest are deleted, with their volumes.`
}
