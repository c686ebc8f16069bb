/**
 * Which pods of a lost machine may start elsewhere at once. The machine may only be cut off, so its pods may still
 * run: whatever must not run twice, or has data, is left to Kubernetes and to people.
 */
import * as z from 'zod'
import { metadataSchema } from '../kubernetes/objects.ts'

export const UNREACHABLE = 'node.kubernetes.io/unreachable'

const tolerationSchema = z.object({
  key: z.string().default(''),
  effect: z.string().default(''),
  tolerationSeconds: z.number().nullish(),
})

export const podSchema = z.object({
  metadata: metadataSchema.extend({
    uid: z.string(),
    labels: z.record(z.string(), z.string()).default({}),
    deletionTimestamp: z.string().nullish(),
    ownerReferences: z
      .array(z.object({ kind: z.string(), name: z.string().default(''), controller: z.boolean().nullish() }))
      .default([]),
  }),
  spec: z
    .object({
      nodeName: z.string().default(''),
      volumes: z
        .array(
          z.looseObject({
            persistentVolumeClaim: z.object({ claimName: z.string().default('') }).optional(),
          }),
        )
        .default([]),
      tolerations: z.array(tolerationSchema).default([]),
    })
    .prefault({}),
  status: z
    .object({
      phase: z.string().default(''),
      conditions: z.array(z.looseObject({ type: z.string(), status: z.string() })).default([]),
    })
    .prefault({}),
})
export type LostPod = z.infer<typeof podSchema>

const REPLACING = ['ReplicaSet', 'ReplicationController']
/** The fields of a volume that holds nothing for longer than its pod lives. */
const WITHOUT_DATA: ReadonlySet<string> = new Set([
  'name',
  'configMap',
  'secret',
  'projected',
  'downwardAPI',
  'emptyDir',
  'image',
])
/** Kubernetes gives this toleration to every pod that has none of its own. */
const DEFAULT_SECONDS = 300

const isRunBy = ({ metadata, status }: LostPod, kinds: readonly string[]): boolean =>
  metadata.deletionTimestamp == null &&
  !['Succeeded', 'Failed'].includes(status.phase) &&
  metadata.ownerReferences.some(({ kind, controller }) => controller === true && kinds.includes(kind))

export const mayMove = (pod: LostPod): boolean => isRunBy(pod, REPLACING) && mayRunElsewhere(pod.spec)

export const claimsOf = ({ metadata, spec }: LostPod): string[] =>
  spec.volumes.flatMap(({ persistentVolumeClaim: claim }) =>
    claim ? `${metadata.namespace}/${claim.claimName}` : [],
  )

/** If its claims can come along. */
export const mayMoveWithClaims = (pod: LostPod): boolean =>
  isRunBy(pod, [...REPLACING, 'StatefulSet']) &&
  mayRunElsewhere({ ...pod.spec, volumes: pod.spec.volumes.filter((one) => !one.persistentVolumeClaim) })

interface Toleration {
  readonly key?: string | null | undefined
  readonly effect?: string | null | undefined
  readonly tolerationSeconds?: number | null | undefined
}

export const mayRunElsewhere = (spec: {
  readonly volumes: readonly object[]
  readonly tolerations: readonly Toleration[]
}): boolean =>
  spec.volumes.every((volume) => Object.keys(volume).every((field) => WITHOUT_DATA.has(field))) &&
  !spec.tolerations.some(isOwnToleration)

const isOwnToleration = ({ key, effect, tolerationSeconds }: Toleration): boolean =>
  ['', UNREACHABLE].includes(key ?? '') &&
  ['', 'NoExecute'].includes(effect ?? '') &&
  !(key === UNREACHABLE && tolerationSeconds === DEFAULT_SECONDS)
