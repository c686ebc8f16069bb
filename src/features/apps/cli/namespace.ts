/** Implements `--namespace` for manifests, with the rules of `kubectl apply --namespace`. */
import { UsageError } from '../../../cli/framework/errors.ts'
import { insertNamespace } from '../../../config/manifest/kubernetes-yaml.ts'
import { at } from '../../../config/manifest/object-checks.ts'
import { type ManifestObject, objectOf, valuesOf } from '../../../config/manifest/read-manifest.ts'
import { groupOf, objectText } from '../app-report.ts'

/**
 * Common cluster-scoped kinds as GROUP/KIND, which get no namespace. A kind that is missing here does no harm, because
 * k3s and k0s ignore the namespace of a cluster-scoped object.
 */
const CLUSTER_SCOPED =
  /^(.*\.k8s\.io)?\/(Namespace|Node|PersistentVolume|ClusterRole(Binding)?|CustomResourceDefinition|APIService|CSIDriver|\w+Class|\w+WebhookConfiguration|\w+AdmissionPolicy(Binding)?)$/

export function namespaceName(name: string): string {
  if (/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/.test(name)) return name
  throw new UsageError(
    `a namespace cannot be named ${JSON.stringify(name)}`,
    'use up to 63 lowercase letters, digits and dashes',
  )
}

/** Sets the namespace of each object that has none. Throws if an object specifies a different namespace. */
export function inNamespace(text: string, namespace: string): { text: string; objects: ManifestObject[] } {
  const customKinds = valuesOf(text)
    .filter(
      (value) => at(value, 'kind') === 'CustomResourceDefinition' && at(value, 'spec', 'scope') === 'Cluster',
    )
    .map((value) => `${at(value, 'spec', 'group')}/${at(value, 'spec', 'names', 'kind')}`)
  const isNamespaced = (value: unknown): boolean => {
    const kind = `${groupOf(String(at(value, 'apiVersion')))}/${at(value, 'kind')}`
    return !CLUSTER_SCOPED.test(kind) && !customKinds.includes(kind)
  }
  const changed = insertNamespace(text, namespace, isNamespaced)
  const objects = valuesOf(changed).flatMap((value) => objectOf(value) ?? [])
  const other = objects.find((object) => isNamespaced(object) && object.namespace !== namespace)
  if (other === undefined) return { text: changed, objects }
  throw new UsageError(
    `${objectText(other)} does not match --namespace ${namespace}`,
    'omit --namespace, or set the object’s metadata.namespace to the same value',
  )
}
