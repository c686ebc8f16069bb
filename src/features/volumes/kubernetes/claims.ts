/** Reads PersistentVolumeClaims, and sets the finalizer that keeps a deleted claim until its final backup exists. */
import * as z from 'zod'
import {
  listObjects,
  patchObject,
  pathOf,
  type Requests,
} from '../../../host/distribution/kubernetes/objects.ts'
import {
  listOf,
  type Metadata,
  metadataSchema,
  section,
  text,
} from '../../../host/distribution/kubernetes/schemas.ts'
import { parentKey } from '../core/claims.ts'

const FINALIZER = 'muster.dev/final-backup'

const storedSchema = z
  .object({
    metadata: metadataSchema.extend({
      finalizers: listOf(z.string()),
      ownerReferences: listOf(z.object({ apiVersion: text, kind: text, name: text })),
    }),
    spec: section({ volumeName: text }),
  })
  .transform(({ metadata, spec }) => ({
    metadata,
    claim: `${metadata.namespace}/${metadata.name}`,
    volumeName: spec.volumeName,
    isHeld: metadata.finalizers.includes(FINALIZER),
    isDeleted: metadata.deletionTimestamp != null,
  }))
export type StoredClaim = z.infer<typeof storedSchema>

export const readClaims = (api: Requests): Promise<StoredClaim[]> =>
  listObjects(api, '/api/v1/persistentvolumeclaims', storedSchema)

export async function setHeld(api: Requests, claim: StoredClaim, isHeld: boolean): Promise<void> {
  // Kubernetes accepts no new finalizer on a terminating object.
  if (claim.isHeld === isHeld || (isHeld && claim.isDeleted)) return
  const others = claim.metadata.finalizers.filter((name) => name !== FINALIZER)
  await patchObject(api, pathOf('/api/v1', 'persistentvolumeclaims', claim.metadata), claim, {
    metadata: { finalizers: isHeld ? [...others, FINALIZER] : others },
  })
}

/** Lists the objects whose deletion deletes the claim. `Addon` stands for a whole manifest, also with k0s. */
export function parentsOf({ metadata }: StoredClaim, namespaces: readonly Metadata[]): string[] {
  const { namespace } = metadata
  const parents = [
    { kind: 'PersistentVolumeClaim', name: metadata.name },
    { kind: 'Namespace', name: namespace },
    ...metadata.ownerReferences.flatMap((owner) => [
      owner,
      { kind: 'CustomResourceDefinition', name: `*.${owner.apiVersion.split('/')[0]}` },
    ]),
    ...[metadata, ...namespaces.filter(({ name }) => name === namespace)].flatMap(
      ({ annotations, labels }) => [
        { kind: 'HelmChart', name: annotations['meta.helm.sh/release-name'] },
        {
          kind: 'Addon',
          name: annotations['objectset.rio.cattle.io/owner-name'] ?? labels['k0s.k0sproject.io/stack'],
        },
      ],
    ),
    // A chart's StatefulSet passes only its labels on to the claims that it owns.
    { kind: 'HelmChart', name: metadata.ownerReferences[0] && metadata.labels['app.kubernetes.io/instance'] },
  ]
  return parents.flatMap(({ kind, name }) => (name === undefined ? [] : parentKey({ kind, namespace, name })))
}
