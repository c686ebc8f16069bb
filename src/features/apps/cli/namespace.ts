/** Implements `--namespace` for manifests, with the rules of `kubectl apply --namespace`. */

import { UsageError } from '../../../cli/framework/errors.ts'
import { insertNamespace } from '../../../config/manifest/kubernetes-yaml.ts'
import { valueAtPath } from '../../../config/manifest/object-checks.ts'
import { identifyManifestObject, type ManifestObject } from '../../../config/manifest/read-manifest.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { WORKLOAD_ROUTES } from '../api.ts'
import {
  type AppObject,
  type AppReport,
  apiGroupOf,
  formatAppObject,
  type ServedKind,
} from '../app-report.ts'
import { isKnownClusterScoped } from '../object-identity.ts'
import { cacheByManifest, cachedManifestValues } from './parse-cache.ts'

/** Returns the kinds that the cluster serves, or none if it cannot tell. */
export async function fetchServedKinds(client: DaemonClient): Promise<readonly ServedKind[]> {
  return (await client.routes(WORKLOAD_ROUTES).servedKinds()).kinds
}

const hasNamespace = (group: string, kind: string, kinds: readonly ServedKind[]): boolean =>
  kinds.find((served) => served.kind === kind && apiGroupOf(served.apiVersion) === group)?.namespaced ??
  !isKnownClusterScoped(group, kind)

/** Removes the namespace of a cluster-scoped object, which Kubernetes ignores. */
export const withEffectiveNamespace = (object: AppObject, kinds: readonly ServedKind[]): AppObject =>
  hasNamespace(object.group, object.kind, kinds) ? object : { ...object, namespace: null }

export const withEffectiveNamespaces = (app: AppReport, kinds: readonly ServedKind[]): AppReport => ({
  ...app,
  objects: app.objects?.map((object) => withEffectiveNamespace(object, kinds)) ?? null,
  strays: app.strays?.map((stray) => ({ ...stray, object: withEffectiveNamespace(stray.object, kinds) })),
})

export function parseNamespaceName(name: string): string {
  if (/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/.test(name)) return name
  throw new UsageError(
    `a namespace cannot be named ${JSON.stringify(name)}`,
    'use up to 63 lowercase letters, digits and dashes',
  )
}

interface NamespacedManifest {
  readonly text: string
  readonly objects: readonly ManifestObject[]
}

/** Sets the namespace of each object that has none. Throws if an object specifies a different namespace. */
export function setManifestNamespace(
  text: string,
  namespace: string,
  kinds: readonly ServedKind[] = [],
): NamespacedManifest {
  const values = cachedManifestValues(text)
  const definedKinds = values
    .filter(
      (value) =>
        valueAtPath(value, 'kind') === 'CustomResourceDefinition' &&
        valueAtPath(value, 'spec', 'scope') === 'Cluster',
    )
    .map((value) => `${valueAtPath(value, 'spec', 'group')}/${valueAtPath(value, 'spec', 'names', 'kind')}`)

  // Only the kinds that the manifest uses count, so that clusters which serve different kinds share the cached result.
  const clusterScopedKinds = new Set<string>()
  for (const value of values) {
    const [group, kind] = groupAndKindOf(value)
    const id = `${group}/${kind}`
    if (!hasNamespace(group, kind, kinds) || definedKinds.includes(id)) clusterScopedKinds.add(id)
  }
  return cachedWithNamespace(text, namespace, [...clusterScopedKinds])
}

const groupAndKindOf = (value: unknown): [group: string, kind: string] => [
  apiGroupOf(String(valueAtPath(value, 'apiVersion'))),
  String(valueAtPath(value, 'kind')),
]

const cachedWithNamespace = cacheByManifest(withNamespace)

function withNamespace(
  text: string,
  namespace: string,
  clusterScopedKinds: readonly string[],
): NamespacedManifest {
  const isNamespaced = (value: unknown): boolean =>
    !clusterScopedKinds.includes(groupAndKindOf(value).join('/'))

  const namespacedText = insertNamespace(text, namespace, isNamespaced)
  const objects = cachedManifestValues(namespacedText).flatMap((value) => identifyManifestObject(value) ?? [])
  const mismatch = objects.find((object) => isNamespaced(object) && object.namespace !== namespace)
  if (mismatch === undefined) return { text: namespacedText, objects }
  throw new UsageError(
    `${formatAppObject(mismatch)} does not match --namespace ${namespace}`,
    'omit --namespace, or set the object’s metadata.namespace to the same value',
  )
}
