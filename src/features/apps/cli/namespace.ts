/** Implements `--namespace` for manifests, with the rules of `kubectl apply --namespace`. */

import { UsageError } from '../../../cli/framework/errors.ts'
import { queryDaemon } from '../../../cli/framework/query-daemon.ts'
import { insertNamespace } from '../../../config/manifest/kubernetes-yaml.ts'
import { valueAtPath } from '../../../config/manifest/object-checks.ts'
import {
  identifyManifestObject,
  type ManifestObject,
  parseManifestValues,
} from '../../../config/manifest/read-manifest.ts'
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

/** Returns the kinds that the cluster serves, or none if it cannot tell. */
export async function fetchServedKinds(client: DaemonClient): Promise<readonly ServedKind[]> {
  const reply = await queryDaemon(() => client.routes(WORKLOAD_ROUTES).servedKinds())
  if (reply.kind === 'too-old') return []
  if (reply.kind === 'cannot-tell') throw reply.error
  return reply.value.kinds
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

/** Sets the namespace of each object that has none. Throws if an object specifies a different namespace. */
export function setManifestNamespace(
  text: string,
  namespace: string,
  kinds: readonly ServedKind[] = [],
): { text: string; objects: ManifestObject[] } {
  const clusterScopedKinds = parseManifestValues(text)
    .filter(
      (value) =>
        valueAtPath(value, 'kind') === 'CustomResourceDefinition' &&
        valueAtPath(value, 'spec', 'scope') === 'Cluster',
    )
    .map((value) => `${valueAtPath(value, 'spec', 'group')}/${valueAtPath(value, 'spec', 'names', 'kind')}`)

  const isNamespaced = (value: unknown): boolean => {
    const group = apiGroupOf(String(valueAtPath(value, 'apiVersion')))
    const kind = String(valueAtPath(value, 'kind'))
    return hasNamespace(group, kind, kinds) && !clusterScopedKinds.includes(`${group}/${kind}`)
  }

  const namespacedText = insertNamespace(text, namespace, isNamespaced)
  const objects = parseManifestValues(namespacedText).flatMap((value) => identifyManifestObject(value) ?? [])
  const mismatch = objects.find((object) => isNamespaced(object) && object.namespace !== namespace)
  if (mismatch === undefined) return { text: namespacedText, objects }
  throw new UsageError(
    `${formatAppObject(mismatch)} does not match --namespace ${namespace}`,
    'omit --namespace, or set the object’s metadata.namespace to the same value',
  )
}
