/** Parses Kubernetes objects. Fields that muster does not use are dropped, and absent fields become empty values. */
import * as z from 'zod'

const orEmpty = <T>(schema: z.ZodType<T>, empty: () => T) =>
  schema.nullish().transform((value) => value ?? empty())

export const text = orEmpty(z.string(), () => '')
/** Parses a timestamp into milliseconds since the epoch, or null if it is absent. */
export const time = text.transform((timestamp) => Date.parse(timestamp) || null)
export const stringMap = orEmpty(z.record(z.string(), z.string()), (): Record<string, string> => ({}))
export const listSchema = <T>(itemSchema: z.ZodType<T>) => orEmpty(z.array(itemSchema), (): T[] => [])

/** Parses a nested object, such as `status`. An absent object is parsed as `{}`. */
export const section = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z.preprocess((value) => value ?? {}, z.object(shape))

export const metadataSchema = z.object({
  name: z.string(),
  namespace: text,
  uid: text,
  resourceVersion: text,
  creationTimestamp: time,
  deletionTimestamp: z.string().nullish(),
  labels: stringMap,
  annotations: stringMap,
  ownerReferences: listSchema(z.object({ kind: text, name: text, controller: z.boolean().nullish() })),
})
export type Metadata = z.infer<typeof metadataSchema>

/** Parses status conditions without changing them, because a merge patch writes the whole list back. */
export const conditions = listSchema(
  z.looseObject({
    type: z.string(),
    status: z.string(),
    message: z.string().nullish(),
    lastTransitionTime: z.string().nullish(),
  }),
)
export type Conditions = z.infer<typeof conditions>

export const findCondition = (conditionList: Conditions, type: string, status?: 'True' | 'False') =>
  conditionList.find(
    (condition) => condition.type === type && condition.status === (status ?? condition.status),
  )

const containers = listSchema(
  z.object({
    name: text,
    image: text,
    imagePullPolicy: text,
    ports: listSchema(z.object({ name: z.string().optional(), containerPort: z.number(), protocol: text })),
    volumeMounts: listSchema(z.object({ name: text, readOnly: z.boolean().nullish() })),
  }),
)
const containerState = section({
  running: z.object({ startedAt: text }).nullish(),
  waiting: z.object({ reason: text, message: text }).nullish(),
  terminated: z
    .object({
      reason: text,
      message: text,
      exitCode: z.number().nullish(),
      startedAt: text,
      finishedAt: text,
    })
    .nullish(),
})
const containerStatuses = listSchema(
  z.object({
    name: text,
    ready: z.boolean().nullish(),
    containerID: text,
    image: text,
    restartCount: z.number().nullish(),
    state: containerState,
    lastState: containerState,
  }),
)
/** Parses a pod's volume. Unknown fields are kept, because the field name is the volume type. */
const volumeSchema = z.looseObject({
  name: text,
  persistentVolumeClaim: z.object({ claimName: text }).optional(),
  hostPath: z.object({ path: text, type: z.string().optional() }).optional(),
})

export const podSchema = z
  .object({
    metadata: metadataSchema,
    spec: section({
      nodeName: text,
      hostNetwork: z.boolean().nullish(),
      restartPolicy: z.string().default('Always'),
      initContainers: containers,
      containers,
      imagePullSecrets: listSchema(z.object({ name: text })),
      volumes: listSchema(volumeSchema),
      tolerations: listSchema(z.object({ key: text, effect: text, tolerationSeconds: z.number().nullish() })),
    }),
    status: section({
      phase: text,
      reason: text,
      message: text,
      podIP: text,
      conditions,
      initContainerStatuses: containerStatuses,
      containerStatuses,
    }),
  })
  .transform((pod) => ({
    ...pod,
    controller: pod.metadata.ownerReferences.find(({ controller }) => controller === true) ?? null,
    isReady: findCondition(pod.status.conditions, 'Ready', 'True') !== undefined,
    isTerminating: pod.metadata.deletionTimestamp != null,
    restarts: pod.status.containerStatuses.reduce((sum, { restartCount }) => sum + (restartCount ?? 0), 0),
    isFinished: ['Succeeded', 'Failed'].includes(pod.status.phase),
  }))
export type Pod = z.infer<typeof podSchema>

export const nodeSchema = z.object({
  metadata: metadataSchema.extend({ name: z.string().max(253), finalizers: listSchema(z.string()) }),
  spec: section({
    // Taints keep their unknown fields, because a merge patch writes the whole list back.
    taints: listSchema(z.looseObject({ key: z.string(), value: z.string().optional(), effect: text })),
    unschedulable: z.boolean().default(false),
  }),
  status: section({
    conditions,
    addresses: listSchema(z.object({ type: z.string(), address: z.string() })),
    images: listSchema(z.object({ names: listSchema(z.string()) })),
    nodeInfo: z
      .object({ kubeletVersion: z.string().max(64).optional(), architecture: z.string().max(32).optional() })
      .nullish(),
  }),
})
export type NodeObject = z.infer<typeof nodeSchema>

export const leaseSchema = z.object({
  metadata: metadataSchema,
  spec: section({ holderIdentity: text, renewTime: time }),
})

export const eventSchema = z.object({
  involvedObject: section({ uid: text, namespace: text, name: text }),
  source: section({ host: text }),
  reason: text,
  message: text,
  lastTimestamp: time,
})
