/** Lists the workloads and the pods without a controller, with the ConfigMaps and Secrets that they read. */
import * as z from 'zod'
import { RELEASED_POD_KEY } from '../../../host/distribution/failover/released-pods.ts'
import { type ApiRequester, listObjects } from '../../../host/distribution/kubernetes/objects.ts'
import {
  listSchema,
  type Metadata,
  metadataSchema,
  section,
  stringMap,
  text,
} from '../../../host/distribution/kubernetes/schemas.ts'
import { workloadKindSchema } from '../api.ts'
import { type LiveReader, targetId } from '../core/restarts.ts'
import { digestOf } from './content.ts'

/** Changing this label of a pod template restarts the workload. */
export const RESTART_LABEL = 'muster.dev/restarted-at'
/** Marks a workload whose program notices changed files by itself. */
const RELOADS_ANNOTATION = 'muster.dev/reloads-files'

const referenceSchema = z
  .object({ name: text, secretName: text, key: text, items: listSchema(z.object({ key: text })) })
  .optional()
type Reference = z.infer<typeof referenceSchema>

const containersSchema = listSchema(
  z.object({
    env: listSchema(
      z.object({ valueFrom: section({ configMapKeyRef: referenceSchema, secretKeyRef: referenceSchema }) }),
    ),
    envFrom: listSchema(z.object({ configMapRef: referenceSchema, secretRef: referenceSchema })),
    volumeMounts: listSchema(z.object({ name: text, subPath: text, subPathExpr: text })),
    /** `Always` makes an init container a sidecar. */
    restartPolicy: text,
  }),
)
const volumeSourceSchema = z.object({ configMap: referenceSchema, secret: referenceSchema })
const podSpecSchema = section({
  initContainers: containersSchema,
  containers: containersSchema,
  volumes: listSchema(
    volumeSourceSchema.extend({
      name: text,
      projected: section({ sources: listSchema(volumeSourceSchema) }),
    }),
  ),
})

const workloadSchema = z.object({
  metadata: metadataSchema,
  spec: section({
    updateStrategy: section({ type: text, rollingUpdate: section({ partition: z.number().default(0) }) }),
    template: section({
      metadata: section({ labels: stringMap, annotations: stringMap }),
      spec: z.unknown(),
    }),
  }),
})

const barePodSchema = z
  .object({ metadata: metadataSchema, spec: podSpecSchema, status: section({ phase: text }) })
  .transform(({ metadata, spec, status }): LiveReader[] => {
    const { namespace, name, uid, ownerReferences, labels } = metadata
    // A pod that a failover has detached from its ReplicaSet has no owner, but is replaced anyway.
    const isManaged = ownerReferences.length > 0 || RELEASED_POD_KEY in labels
    if (isManaged || ['Succeeded', 'Failed'].includes(status.phase)) return []
    return [{ kind: 'Pod', namespace, name, reads: readsOf(metadata, spec), isManual: true, template: uid }]
  })

export async function listReaders(api: ApiRequester): Promise<LiveReader[]> {
  const readers = (await listObjects(api, '/api/v1/pods', barePodSchema)).flat()
  for (const kind of workloadKindSchema.options) {
    const workloads = await listObjects(api, `/apis/apps/v1/${kind.toLowerCase()}s`, workloadSchema)
    for (const { metadata, spec } of workloads) {
      const { type, rollingUpdate } = spec.updateStrategy
      const { [RESTART_LABEL]: _label, ...labels } = spec.template.metadata.labels
      const { 'kubectl.kubernetes.io/restartedAt': _time, ...annotations } =
        spec.template.metadata.annotations
      readers.push({
        kind,
        namespace: metadata.namespace,
        name: metadata.name,
        reads: readsOf(metadata, podSpecSchema.parse(spec.template.spec)),
        isManual: type === 'OnDelete' || rollingUpdate.partition > 0,
        template: digestOf(JSON.stringify([labels, annotations, spec.template.spec])),
      })
    }
  }
  return readers
}

function readsOf(
  { namespace, annotations }: Metadata,
  { initContainers, containers, volumes }: z.infer<typeof podSpecSchema>,
): LiveReader['reads'] {
  const readsOfKind = (kind: string, reference: Reference, file: string): LiveReader['reads'] => {
    if (reference === undefined) return []
    const id = targetId({ kind, namespace, name: reference.name || reference.secretName })
    if (reference.items.length > 0) return reference.items.map(({ key }) => ({ id, key }))
    return [{ id, key: reference.key || file || null }]
  }

  const readsOfSource = (configMap: Reference, secret: Reference, file = ''): LiveReader['reads'] => [
    ...readsOfKind('ConfigMap', configMap, file),
    ...readsOfKind('Secret', secret, file),
  ]

  return [...initContainers, ...containers].flatMap((container) => {
    // The kubelet updates mounted files, but only a running program can notice that, and never with a subPath.
    const hasExited = initContainers.includes(container) && container.restartPolicy !== 'Always'
    const reloadsFiles = annotations[RELOADS_ANNOTATION] === 'true' && !hasExited
    const mounts = container.volumeMounts.filter(
      (mount) => !reloadsFiles || mount.subPath || mount.subPathExpr,
    )

    return [
      ...container.env.flatMap(({ valueFrom }) =>
        readsOfSource(valueFrom.configMapKeyRef, valueFrom.secretKeyRef),
      ),
      ...container.envFrom.flatMap(({ configMapRef, secretRef }) => readsOfSource(configMapRef, secretRef)),
      ...mounts.flatMap(({ name, subPath }) =>
        volumes
          .filter((volume) => volume.name === name)
          .flatMap((volume) => [volume, ...volume.projected.sources])
          .flatMap(({ configMap, secret }) => readsOfSource(configMap, secret, subPath)),
      ),
    ]
  })
}
