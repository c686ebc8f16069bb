/** Finds the objects that a new manifest would delete although its own objects need them. */
import { POD_SPEC_PATHS, valueAtPath } from '../../config/manifest/object-checks.ts'
import { joinNames } from '../../core/base/join-names.ts'
import type { Explanation } from '../../core/base/problem.ts'
import { type AppObject, formatAppObject, isCustomResource } from './app-report.ts'
import { objectKey } from './object-identity.ts'

export type DefinedObject = AppObject & { readonly value: unknown }

export interface NeededObject {
  /** The object that would be deleted. */
  readonly object: AppObject
  readonly neededBy: AppObject
}

/** @param dropped the objects that the change deletes. Any that `desired` still defines are ignored. */
export function neededObjects(
  dropped: readonly AppObject[],
  desired: readonly DefinedObject[],
): NeededObject[] {
  const definedKeys = new Set(desired.map(objectKey))
  const usersByKey = new Map<string, AppObject>()
  for (const user of desired) {
    for (const reference of listReferences(user)) usersByKey.set(objectKey(reference), user)
  }

  // An operator or a chart may take over a Secret or ConfigMap, as when a SealedSecret replaces a Secret.
  const hasGenerator = desired.some((object) => isCustomResource(object) || object.kind === 'HelmChart')

  const needs: NeededObject[] = []
  for (const object of dropped) {
    const neededBy = usersByKey.get(objectKey(object))
    const mayBeGenerated = hasGenerator && GENERATED_KINDS.includes(object.kind)
    if (neededBy !== undefined && !definedKeys.has(objectKey(object)) && !mayBeGenerated) {
      needs.push({ object, neededBy })
    }
  }
  return needs
}

export function explainNeededObjects(app: string, needs: readonly NeededObject[]): Explanation {
  const texts = needs.map(
    ({ object, neededBy }) => `${formatAppObject(object)} (for ${formatAppObject(neededBy)})`,
  )
  return {
    message: `the new manifest of ${app} would delete what it needs: ${joinNames(texts)}`,
    hint: `nothing was changed. Keep these objects in the manifest, or first move them to another app. \`muster app show ${app}\` prints their definitions`,
  }
}

const GENERATED_KINDS = ['Secret', 'ConfigMap', 'ServiceAccount']

function listReferences({ group, kind, namespace, value }: DefinedObject): AppObject[] {
  const references: AppObject[] = []

  const addReference = (targetKind: string, name: unknown, targetGroup = ''): void => {
    if (typeof name === 'string') references.push({ group: targetGroup, kind: targetKind, namespace, name })
  }

  addReference('Namespace', namespace)
  if (kind === 'HelmChart') addReference('Namespace', valueAtPath(value, 'spec', 'targetNamespace'))
  if (kind === 'PersistentVolumeClaim') {
    addReference('PersistentVolume', valueAtPath(value, 'spec', 'volumeName'))
  }
  for (const plural of listPlurals(kind)) {
    addReference('CustomResourceDefinition', `${plural}.${group}`, 'apiextensions.k8s.io')
  }

  for (const path of POD_SPEC_PATHS) {
    const spec = valueAtPath(value, ...path)
    const account = valueAtPath(spec, 'serviceAccountName')
    // Kubernetes recreates the account `default`.
    if (account !== 'default') addReference('ServiceAccount', account)
    for (const [targetKind, name] of listConfigSources(spec)) addReference(targetKind, name)
  }
  return references
}

/** Guesses the resource names of a kind. The dropped CustomResourceDefinition is known only by its name. */
function listPlurals(kind: string): string[] {
  const singular = kind.toLowerCase()
  return [singular, `${singular}s`, `${singular}es`, singular.replace(/y$/, 'ies')]
}

/** The fields of a pod's volumes and environment that name another object. */
const SOURCE_FIELDS: ReadonlyMap<string, string> = new Map([
  ['persistentVolumeClaim', 'PersistentVolumeClaim'],
  ['configMap', 'ConfigMap'],
  ['configMapRef', 'ConfigMap'],
  ['configMapKeyRef', 'ConfigMap'],
  ['secret', 'Secret'],
  ['secretRef', 'Secret'],
  ['secretKeyRef', 'Secret'],
])

const listAt = (value: unknown, ...path: string[]): unknown[] => {
  const field = valueAtPath(value, ...path)
  return Array.isArray(field) ? field : []
}

/** Yields the kind and name of each object without which the pod cannot start. */
function* listConfigSources(spec: unknown): Generator<[kind: string, name: unknown]> {
  const volumes = listAt(spec, 'volumes')
  const containers = [...listAt(spec, 'initContainers'), ...listAt(spec, 'containers')]
  const referrers = [
    ...volumes,
    ...volumes.flatMap((volume) => listAt(volume, 'projected', 'sources')),
    ...containers.flatMap((container) => listAt(container, 'envFrom')),
    ...containers
      .flatMap((container) => listAt(container, 'env'))
      .map((variable) => valueAtPath(variable, 'valueFrom')),
  ]
  for (const referrer of referrers) {
    for (const [field, kind] of SOURCE_FIELDS) {
      const source = valueAtPath(referrer, field)
      if (source === undefined || valueAtPath(source, 'optional') === true) continue
      yield [
        kind,
        valueAtPath(source, 'claimName') ?? valueAtPath(source, 'secretName') ?? valueAtPath(source, 'name'),
      ]
    }
  }
}
