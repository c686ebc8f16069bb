/** Parses the fields of pods and Nodes that decide where Kubernetes schedules a pod. */
import * as z from 'zod'
import { nodeSelectorTermsSchema } from '../../../core/kubernetes/node-affinity.ts'
import { parseQuantity } from '../../../core/kubernetes/quantity.ts'
import { tolerationsSchema } from '../../../core/kubernetes/tolerations.ts'
import { listSchema, section, stringMap, text } from '../../../host/distribution/kubernetes/schemas.ts'
import { type PodAffinityTerm, type Resources, type SchedulingPod, sumResources } from '../core/scheduling.ts'

export const resourcesSchema: z.ZodType<Resources> = z
  .record(z.string(), z.coerce.string().transform(parseQuantity).pipe(z.number()))
  .default({})

/** A request defaults to its limit. */
const requestsSchema = section({ requests: resourcesSchema, limits: resourcesSchema }).transform(
  ({ requests, limits }): Resources => ({ ...limits, ...requests }),
)

const containersSchema = listSchema(
  z.object({
    restartPolicy: text,
    resources: requestsSchema,
    ports: listSchema(
      z.object({ containerPort: z.number(), hostPort: z.number().nullish(), protocol: text }),
    ),
  }),
)

export const labelSelectorSchema = z
  .object({
    matchLabels: stringMap,
    matchExpressions: listSchema(z.object({ key: text, operator: text, values: listSchema(z.string()) })),
  })
  .transform(({ matchLabels, matchExpressions }) => [
    ...Object.entries(matchLabels).map(([key, value]) => ({ key, operator: 'In', values: [value] })),
    ...matchExpressions,
  ])

const podAffinitySchema = section({
  requiredDuringSchedulingIgnoredDuringExecution: listSchema(
    z.object({
      labelSelector: labelSelectorSchema.nullish(),
      namespaces: listSchema(z.string()),
      namespaceSelector: labelSelectorSchema.nullish(),
      topologyKey: text,
    }),
  ),
}).transform((affinity) => affinity.requiredDuringSchedulingIgnoredDuringExecution)

export const schedulingSpecSchema = section({
  nodeSelector: stringMap,
  affinity: section({
    nodeAffinity: section({
      requiredDuringSchedulingIgnoredDuringExecution: section({ nodeSelectorTerms: nodeSelectorTermsSchema }),
    }),
    podAffinity: podAffinitySchema,
    podAntiAffinity: podAffinitySchema,
  }),
  tolerations: tolerationsSchema,
  hostNetwork: z.boolean().nullish(),
  containers: containersSchema,
  initContainers: containersSchema,
  resources: section({ requests: resourcesSchema }),
  overhead: resourcesSchema,
  schedulerName: text,
  topologySpreadConstraints: listSchema(z.object({ whenUnsatisfiable: text })),
  resourceClaims: listSchema(z.unknown()),
})
export type SchedulingSpec = z.infer<typeof schedulingSpecSchema>

export function toRequirements(
  spec: SchedulingSpec,
  namespace: string,
): Omit<SchedulingPod, 'labels' | 'machine'> {
  const { nodeAffinity, podAffinity, podAntiAffinity } = spec.affinity

  const toTerm = (term: (typeof podAffinity)[number]): PodAffinityTerm => {
    const listed = term.namespaces.length === 0 ? [namespace] : term.namespaces
    const selected = term.namespaceSelector?.length === 0 ? 'all' : 'unknown'
    return {
      selector: term.labelSelector ?? null,
      namespaces: term.namespaceSelector == null ? listed : selected,
      topologyKey: term.topologyKey,
    }
  }

  return {
    namespace,
    nodeSelector: spec.nodeSelector,
    nodeAffinity: nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms,
    tolerations: spec.tolerations,
    affinity: podAffinity.map(toTerm),
    antiAffinity: podAntiAffinity.map(toTerm),
    requests: totalRequests(spec),
    hostPorts: [...spec.initContainers, ...spec.containers]
      .flatMap(({ ports }) => ports)
      .flatMap(({ containerPort, hostPort, protocol }) =>
        hostPort || spec.hostNetwork ? `${hostPort || containerPort}/${protocol || 'TCP'}` : [],
      ),
  }
}

/** Sidecars run all the time. Other init containers run one by one, before the app's containers. */
function totalRequests({ containers, initContainers, resources, overhead }: SchedulingSpec): Resources {
  const sidecars = initContainers.filter(({ restartPolicy }) => restartPolicy === 'Always')
  const phases = [
    containers,
    ...initContainers.filter((init) => !sidecars.includes(init)).map((init) => [init]),
  ]

  const peak: Record<string, number> = {}
  for (const phase of phases) {
    const requests = sumResources([...sidecars, ...phase].map((container) => container.resources))
    for (const [name, amount] of Object.entries(requests)) peak[name] = Math.max(peak[name] ?? 0, amount)
  }
  return sumResources([{ ...peak, ...resources.requests }, overhead])
}

/** Names a requirement of the pod whose effect on scheduling muster cannot predict. */
export function unpredictableRequirement(spec: SchedulingSpec): string | null {
  if (!['', 'default-scheduler'].includes(spec.schedulerName)) return `the scheduler ${spec.schedulerName}`
  if (spec.resourceClaims.length > 0) return 'resourceClaims'

  const isStrict = spec.topologySpreadConstraints.some(
    ({ whenUnsatisfiable }) => whenUnsatisfiable !== 'ScheduleAnyway',
  )
  return isStrict ? 'topologySpreadConstraints with DoNotSchedule' : null
}
