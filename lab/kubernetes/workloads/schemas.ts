/**
 * The objects of the workloads that the fake k3s really runs. It runs only pods with {@link SHELL_IMAGE}, and provisions
 * only claims of {@link STORAGE_CLASS}. Tests manage all other pods and volumes themselves.
 */
import * as z from 'zod'

/** A container with this image is a process that uses the machine's own files and programs. */
export const SHELL_IMAGE = 'lab.test/shell:1'
/** Behaves like k3s' `local-path`. */
export const STORAGE_CLASS = 'lab-path'

const Metadata = z.looseObject({
  name: z.string(),
  namespace: z.string().default(''),
  uid: z.string(),
  resourceVersion: z.string(),
  deletionTimestamp: z.string().optional(),
  finalizers: z.array(z.string()).default([]),
  annotations: z.record(z.string(), z.string()).default({}),
  ownerReferences: z.array(z.looseObject({ uid: z.string().optional() })).default([]),
})

const Status = z
  .looseObject({
    phase: z.string().optional(),
    conditions: z.array(z.looseObject({ type: z.string(), status: z.string() })).default([]),
  })
  .prefault({})

const ShellPodSpec = z.looseObject({
  nodeName: z.string().default(''),
  restartPolicy: z.string().default('Always'),
  schedulingGates: z.array(z.unknown()).default([]),
  containers: z.tuple([
    z.looseObject({
      name: z.string(),
      image: z.literal(SHELL_IMAGE),
      command: z.array(z.string()),
      volumeMounts: z.array(z.looseObject({ name: z.string(), mountPath: z.string() })).default([]),
    }),
  ]),
  volumes: z
    .array(z.looseObject({ name: z.string(), persistentVolumeClaim: z.object({ claimName: z.string() }) }))
    .default([]),
})

export const ShellPod = z.object({ metadata: Metadata, spec: ShellPodSpec, status: Status })
export type ShellPod = z.infer<typeof ShellPod>

export const ShellDeployment = z.object({
  metadata: Metadata,
  spec: z.object({
    replicas: z.int().default(1),
    template: z.object({ metadata: z.looseObject({}), spec: ShellPodSpec }),
  }),
})
export type ShellDeployment = z.infer<typeof ShellDeployment>

export const Claim = z.object({
  metadata: Metadata,
  spec: z.looseObject({ storageClassName: z.literal(STORAGE_CLASS), volumeName: z.string().default('') }),
  status: Status,
})
export type Claim = z.infer<typeof Claim>

const Affinity = z.object({
  required: z.object({
    nodeSelectorTerms: z.array(
      z.object({ matchExpressions: z.array(z.object({ values: z.array(z.string()) })) }),
    ),
  }),
})

export const Volume = z.object({
  metadata: Metadata,
  spec: z.object({
    storageClassName: z.literal(STORAGE_CLASS),
    persistentVolumeReclaimPolicy: z.string().default('Retain'),
    claimRef: z.object({ namespace: z.string(), name: z.string(), uid: z.string().optional() }).optional(),
    local: z.object({ path: z.string() }),
    nodeAffinity: Affinity,
  }),
  status: Status,
})
export type Volume = z.infer<typeof Volume>

export const Node = z.object({
  metadata: Metadata,
  spec: z
    .object({
      unschedulable: z.boolean().nullish(),
      taints: z.array(z.object({ effect: z.string() })).nullish(),
    })
    .default({}),
  status: Status,
})
export type Node = z.infer<typeof Node>

/** Returns the objects that match the schema, and ignores the others. */
export const matching = <T>(schema: z.ZodType<T>, objects: readonly unknown[]): T[] =>
  objects.flatMap((object) => schema.safeParse(object).data ?? [])

export const isReady = ({ status }: ShellPod | Node): boolean =>
  status.conditions.some((condition) => condition.type === 'Ready' && condition.status === 'True')

export const isTerminating = ({ metadata }: ShellPod | Claim | Volume): boolean =>
  metadata.deletionTimestamp !== undefined

export const nodeOf = ({ spec }: Volume): string | undefined =>
  spec.nodeAffinity.required.nodeSelectorTerms[0]?.matchExpressions[0]?.values[0]

export const usesClaim = ({ metadata, spec }: ShellPod, claim: Claim): boolean =>
  metadata.namespace === claim.metadata.namespace &&
  spec.volumes.some(({ persistentVolumeClaim }) => persistentVolumeClaim.claimName === claim.metadata.name)

/** Whether a pod may use the volume through the claim. */
export const isBound = (claim: Claim, volume: Volume): boolean =>
  claim.status.phase === 'Bound' &&
  claim.spec.volumeName === volume.metadata.name &&
  volume.spec.claimRef?.uid === claim.metadata.uid
