/** Decides whether two definitions mean the same Kubernetes object. */
import type { AppObject } from './app-report.ts'

/** Common cluster-scoped kinds as GROUP/KIND. */
const CLUSTER_SCOPED =
  /^(.*\.k8s\.io)?\/(Namespace|Node|PersistentVolume|ClusterRole(Binding)?|CustomResourceDefinition|APIService|CSIDriver|\w+Class|\w+WebhookConfiguration|\w+AdmissionPolicy(Binding)?)$/

export const isKnownClusterScoped = (group: string, kind: string): boolean =>
  CLUSTER_SCOPED.test(`${group}/${kind}`)

/** Returns an object's identity. A missing namespace counts as `default`, which is where k3s puts such objects. */
export function objectKey({ group, kind, namespace, name }: AppObject): string {
  const scope = isKnownClusterScoped(group, kind) ? '' : (namespace ?? 'default')
  return [group, kind, scope, name].join('/')
}

export function withoutObjects(
  objects: readonly AppObject[],
  otherObjects: readonly AppObject[],
): AppObject[] {
  const keys = new Set(otherObjects.map(objectKey))
  return objects.filter((object) => !keys.has(objectKey(object)))
}

export const commonObjects = (
  objects: readonly AppObject[],
  otherObjects: readonly AppObject[],
): AppObject[] => withoutObjects(objects, withoutObjects(objects, otherObjects))
