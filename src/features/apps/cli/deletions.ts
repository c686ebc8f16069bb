/** Describes which objects Kubernetes deletes when a manifest is changed or removed. */

import { plain } from '../../../cli/terminal/plain.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { type AppObject, type AppReport, objectText, type Stray } from '../app-report.ts'
import { inBoth, without } from '../object-identity.ts'

export const straysOf = (app: Pick<AppReport, 'strays'> | undefined, fate: Stray['fate']): AppObject[] =>
  (app?.strays ?? []).flatMap((stray) => (stray.fate === fate ? [stray.object] : []))

export const objectsText = (objects: readonly AppObject[]): string => joinNames(objects.map(objectText))

/**
 * Determines which Kubernetes objects are deleted when they are removed from an app's manifest. Objects that now belong
 * to another app are kept.
 */
export function fateOf(
  dropped: readonly AppObject[],
  app: AppReport | undefined,
  others: readonly AppReport[],
  heading: string,
): { readonly deleted: AppObject[]; readonly lines: string[] } {
  const kept = inBoth(dropped, straysOf(app, 'taken'))
  const spaces = new Set(
    without(dropped, kept).flatMap(({ kind, name }) => (kind === 'Namespace' ? name : [])),
  )
  // Objects in a deleted Namespace are deleted with it, even if another app owns them.
  const staying = kept.filter(({ namespace }) => namespace === null || !spaces.has(namespace))
  const deleted = without(dropped, staying)
  const lines = [
    ...(deleted.length === 0 ? [] : [heading, ...deletionLines(deleted, others)]),
    ...(staying.length === 0
      ? []
      : [`Kubernetes keeps what another app has taken over: ${plain(objectsText(staying))}.`]),
  ]
  return { deleted, lines }
}

export const lacksHeading = (name: string): string =>
  `The new manifest of ${name} lacks these objects. Kubernetes deletes them:`

/**
 * The Kubernetes kinds whose deletion also destroys other data. The prompt lists all such
 * objects, and lists them first.
 */
const LOSSES: ReadonlyMap<string, string> = new Map([
  ['Namespace', 'with everything in it, volumes too'],
  ['PersistentVolumeClaim', 'with the data on its volume'],
  ['PersistentVolume', 'perhaps with its data'],
  ['CustomResourceDefinition', 'with all objects of that kind'],
  ['HelmChart', 'with everything that the chart installed, volumes too'],
])
const OTHERS_SHOWN = 20

/** Lists the objects to delete, and notes which of the remaining apps (`others`) still use them. */
export function deletionLines(deleted: readonly AppObject[], others: readonly AppReport[]): string[] {
  const isHit = (object: AppObject, { objects }: AppReport): boolean =>
    inBoth([object], objects ?? []).length > 0 ||
    (object.kind === 'Namespace' && (objects ?? []).some(({ namespace }) => namespace === object.name))

  const lineOf = (object: AppObject): string => {
    const hit = others.filter((app) => isHit(object, app)).map(({ name }) => name)
    const needed =
      hit.length === 0 ? [] : [`although ${hit.join(' and ')} ${hit.length === 1 ? 'uses' : 'use'} it`]
    return `  ${plain([objectText(object), LOSSES.get(object.kind) ?? [], needed].flat().join(', '))}`
  }

  const grave = deleted.filter(({ kind }) => LOSSES.has(kind))
  const rest = without(deleted, grave)
  const more = rest.length > OTHERS_SHOWN ? [`  and ${rest.length - OTHERS_SHOWN} more`] : []
  return [...[...grave, ...rest.slice(0, OTHERS_SHOWN)].map(lineOf), ...more]
}

export const unknownDeletions = (name: string): string =>
  `No server can tell which objects ${name} has now. Objects missing from the new manifest are deleted, with their volumes.`

/** @param isCertain false if no server can tell whether there are leftovers */
export function leftoverDeletions(name: string, isCertain: boolean): string {
  const finding = isCertain
    ? `Kubernetes still has objects of an earlier app named ${name}, whose manifest muster does not have.`
    : `No server can tell whether Kubernetes still has objects of an earlier app named ${name}.`
  return `${finding} Objects missing from the new manifest are deleted, with their volumes.`
}
