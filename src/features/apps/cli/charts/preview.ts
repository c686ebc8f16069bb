/** Predicts which objects Helm adds and deletes, from the locally rendered chart. */

import { valueAtPath } from '../../../../config/manifest/object-checks.ts'
import { identifyManifestObject } from '../../../../config/manifest/read-manifest.ts'
import type { AppObject, ReleaseReport, ServedKind } from '../../app-report.ts'
import { objectKey, withoutObjects } from '../../object-identity.ts'
import { deletionLines, formatAppObjects } from '../deletions.ts'
import { toAppObject } from '../manifest-source.ts'
import { withEffectiveNamespace } from '../namespace.ts'
import { cachedManifestValues } from '../parse-cache.ts'

/** The predicted effect of applying a chart. A null field is unknown, because the chart was not rendered. */
export interface ChartPreview {
  readonly rendered: string | null
  /** The release's objects afterwards. */
  readonly desiredObjects: readonly AppObject[] | null
  readonly added: readonly AppObject[] | null
  readonly deleted: readonly AppObject[] | null
  /** Everything that Helm may delete, including what it then creates anew. */
  readonly objectsAtRisk: readonly AppObject[]
  /** The warnings that the user must confirm. */
  readonly warnings: readonly string[]
}

const parseObjects = (rendered: string) =>
  cachedManifestValues(rendered).flatMap((value) => {
    const object = identifyManifestObject(value)
    return object === null
      ? []
      : { object, hook: valueAtPath(value, 'metadata', 'annotations', 'helm.sh/hook') }
  })

const withReleaseNamespace = ({ namespace }: ReleaseReport, object: AppObject): AppObject => ({
  ...object,
  namespace: object.namespace ?? namespace,
})

/** Returns the claims that are upgrade hooks. Helm deletes and recreates them at each upgrade. */
const hookClaims = (objects: ReturnType<typeof parseObjects>, release: ReleaseReport): AppObject[] =>
  objects.flatMap(({ object, hook }) =>
    object.kind === 'PersistentVolumeClaim' && String(hook).includes('upgrade')
      ? withReleaseNamespace(release, toAppObject(object))
      : [],
  )

/** Tells `helm template` what Helm finds out in the cluster. If `kinds` is empty, the release shows which APIs exist. */
export function templateFlags(
  release: ReleaseReport,
  version: string | null,
  kinds: readonly ServedKind[],
): string[] {
  const servedKinds =
    kinds.length > 0 ? kinds : parseObjects(release.rendered ?? '').map(({ object }) => object)
  const apis = servedKinds.flatMap(({ apiVersion, kind }) => [apiVersion, `${apiVersion}/${kind}`])
  return [
    '--skip-tests',
    ...(release.rendered === null ? [] : ['--is-upgrade']),
    ...(version === null ? [] : [`--kube-version=${version}`]),
    ...new Set(apis.map((api) => `--api-versions=${api}`)),
  ]
}

export const unchangedPreview = ({ isDeployed, rendered, objects }: ReleaseReport): ChartPreview => ({
  rendered: isDeployed ? rendered : null,
  desiredObjects: objects,
  added: [],
  deleted: [],
  objectsAtRisk: [],
  warnings: [],
})

export const unknownPreview = (reason: string, release: ReleaseReport): ChartPreview => ({
  rendered: null,
  desiredObjects: null,
  added: null,
  deleted: null,
  objectsAtRisk: [
    ...withoutObjects(release.objects, release.withData),
    ...hookClaims(parseObjects(release.rendered ?? ''), release),
  ],
  warnings:
    release.objects.length > 0 || release.rendered
      ? [reason, 'Helm deletes any objects that are no longer in the chart, except PersistentVolumeClaims.']
      : [],
})

export function buildPreview(
  rendered: string,
  release: ReleaseReport,
  kinds: readonly ServedKind[],
): ChartPreview {
  const normalize = (object: AppObject): AppObject =>
    withEffectiveNamespace(withReleaseNamespace(release, object), kinds)

  const excludeObjects = (objects: readonly AppObject[], excluded: readonly AppObject[]): AppObject[] => {
    const excludedKeys = new Set(excluded.map((object) => objectKey(normalize(object))))
    return objects.filter((object) => !excludedKeys.has(objectKey(normalize(object))))
  }

  const renderedObjects = parseObjects(rendered)
  const desiredObjects = renderedObjects.flatMap(({ object, hook }) => (hook ? [] : toAppObject(object)))
  const recreatedClaims = hookClaims(renderedObjects, release)
  const droppedObjects = excludeObjects(release.objects, desiredObjects)
  const deleted = withoutObjects(droppedObjects, [...release.withData, ...release.keptOnUninstall])
  const keptObjects = withoutObjects(droppedObjects, deleted)

  const lines = [
    ...(deleted.length === 0
      ? []
      : ['The chart no longer has these objects. Helm deletes them:', ...deletionLines(deleted, [])]),
    ...recreatedClaims.map(
      (object) =>
        `The PersistentVolumeClaim ${object.name} is a Helm hook, so each upgrade deletes its data.`,
    ),
    ...(keptObjects.length === 0
      ? []
      : [
          `The chart no longer has ${formatAppObjects(keptObjects)}. The upgrade does not delete these objects.`,
        ]),
  ]

  return {
    rendered,
    added: excludeObjects(desiredObjects, release.objects),
    desiredObjects: desiredObjects.map(normalize),
    deleted,
    objectsAtRisk: [...deleted, ...recreatedClaims],
    warnings: lines,
  }
}
