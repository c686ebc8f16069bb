/** Reads PersistentVolumeClaims, and sets the finalizer that keeps a deleted claim until its final backup exists. */
import * as z from 'zod'
import {
  type ApiRequester,
  listObjects,
  namespacedObjectPath,
  patchObject,
} from '../../../host/distribution/kubernetes/objects.ts'
import { listSchema, metadataSchema, section, text } from '../../../host/distribution/kubernetes/schemas.ts'
import { parentKey } from '../core/claims.ts'

export const CLAIMS_PATH = '/api/v1/persistentvolumeclaims'
const FINALIZER = 'muster.dev/final-backup'
/** Keeps the servers from adding the finalizer again, while a command deletes the claim without a backup. */
const WAIVER_ANNOTATION = 'muster.dev/skip-final-backup'

const ownedSchema = metadataSchema.extend({
  finalizers: listSchema(z.string()),
  ownerReferences: listSchema(z.object({ apiVersion: text, kind: text, name: text })),
})
type Ancestor = z.infer<typeof ownedSchema>

const storedSchema = z
  .object({
    metadata: ownedSchema,
    spec: section({ volumeName: text }),
  })
  .transform(({ metadata, spec }) => ({
    metadata,
    claim: `${metadata.namespace}/${metadata.name}`,
    volumeName: spec.volumeName,
    isHeld: metadata.finalizers.includes(FINALIZER),
    isDeleted: metadata.deletionTimestamp != null,
    /** The ID of the request to skip the final backup, or null. */
    waiver: metadata.annotations[WAIVER_ANNOTATION] ?? null,
    // A StatefulSet's pod can own a claim too, but the name of that claim ends with the pod's name.
    isEphemeral: metadata.ownerReferences.some(
      ({ kind, name }) => kind === 'Pod' && metadata.name.startsWith(`${name}-`),
    ),
  }))
export type StoredClaim = z.infer<typeof storedSchema>

export const readClaims = (api: ApiRequester): Promise<StoredClaim[]> =>
  listObjects(api, CLAIMS_PATH, storedSchema)

/** Adds or removes the finalizer, and replaces the claim's waiver. */
export async function setHeld(
  api: ApiRequester,
  claim: StoredClaim,
  isHeld: boolean,
  waiver: string | null = null,
): Promise<void> {
  // Kubernetes accepts no new finalizer on a terminating object.
  if ((claim.isHeld === isHeld && claim.waiver === waiver) || (isHeld && claim.isDeleted)) return
  const otherFinalizers = claim.metadata.finalizers.filter((name) => name !== FINALIZER)
  await patchObject(api, namespacedObjectPath('/api/v1', 'persistentvolumeclaims', claim.metadata), claim, {
    metadata: {
      finalizers: isHeld ? [...otherFinalizers, FINALIZER] : otherFinalizers,
      ...(claim.waiver !== waiver && { annotations: { [WAIVER_ANNOTATION]: waiver } }),
    },
  })
}

/** Binds an unbound claim to a PersistentVolume, so that no provisioner creates another one for it. */
export async function setVolumeName(
  api: ApiRequester,
  claim: StoredClaim,
  volumeName: string,
): Promise<void> {
  const path = namespacedObjectPath('/api/v1', 'persistentvolumeclaims', claim.metadata)
  await patchObject(api, path, claim, { spec: { volumeName } })
}

/** Reads the objects through which a deletion can reach a claim, keyed by {@link parentKey}. */
export async function readAncestors(api: ApiRequester): Promise<Map<string, Ancestor>> {
  const ancestors = new Map<string, Ancestor>()
  for (const [kind, path] of Object.entries({
    Namespace: '/api/v1/namespaces',
    StatefulSet: '/apis/apps/v1/statefulsets',
  })) {
    for (const { metadata } of await listObjects(api, path, z.object({ metadata: ownedSchema }))) {
      ancestors.set(parentKey({ ...metadata, kind }), metadata)
    }
  }
  return ancestors
}

/** Lists the objects whose deletion deletes the claim. `Addon` stands for a whole manifest, also with k0s. */
export function findParents({ metadata }: StoredClaim, ancestors: ReadonlyMap<string, Ancestor>): string[] {
  const { namespace } = metadata

  const parentKeyFor = (kind: string, name?: string): string[] =>
    name === undefined ? [] : [parentKey({ kind, namespace, name })]

  const findOwners = ({ ownerReferences, annotations, labels }: Ancestor): string[] => [
    ...ownerReferences.flatMap(({ apiVersion, kind, name }) => [
      ...parentKeyFor(kind, name),
      ...parentKeyFor('CustomResourceDefinition', `*.${apiVersion.split('/')[0]}`),
    ]),
    ...parentKeyFor('HelmChart', annotations['meta.helm.sh/release-name']),
    ...parentKeyFor(
      'Addon',
      annotations['objectset.rio.cattle.io/owner-name'] ?? labels['k0s.k0sproject.io/stack'],
    ),
  ]

  const directParents = [
    ...parentKeyFor('PersistentVolumeClaim', metadata.name),
    ...parentKeyFor('Namespace', namespace),
    ...findOwners(metadata),
  ]
  return [
    ...directParents,
    ...directParents.flatMap((parent) => ancestors.get(parent) ?? []).flatMap(findOwners),
  ]
}
