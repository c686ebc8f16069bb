/** The parts of Kubernetes' objects by which muster judges apps. Everything else is dropped as it is read. */
import * as z from 'zod'
import { tolerationsSchema } from '../../../core/kubernetes/tolerations.ts'
import type { Volume } from '../../../core/status/apps/volumes.ts'
import {
  type AppIngress,
  type AppPod,
  type AppService,
  fullName,
  type IngressClass,
  keyOf,
  NOT_SPREAD,
  type Workload,
} from '../../../core/status/apps/workloads.ts'
import { mayRunElsewhere } from '../../distribution/failover/movable-pods.ts'

export const NOT_SPREAD_NOTE = 'muster.dev/not-spread'

const text = z.string().nullish()
const count = z.number().int().min(0).nullish()
const time = text.transform((moment) => Date.parse(moment ?? '') || null)
const labels = z
  .record(z.string(), z.string())
  .nullish()
  .transform((given) => given ?? {})
const listOf = <T>(item: z.ZodType<T>) =>
  z
    .array(item)
    .nullish()
    .transform((items) => items ?? [])
/** An absent object is read as an empty one. */
const part = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z.preprocess((given) => given ?? {}, z.object(shape))

const conditions = listOf(
  z.object({ type: z.string(), status: z.string(), message: text, lastTransitionTime: time }),
)
const readinessChange = (all: z.infer<typeof conditions>): number | null =>
  all.find(({ type }) => type === 'Ready')?.lastTransitionTime ?? null
const conditionOf = (all: z.infer<typeof conditions>, type: string, status: 'True' | 'False') =>
  all.find((one) => one.type === type && one.status === status)

const metadata = z.object({
  name: z.string().max(253),
  namespace: z.string().max(253).default(''),
  creationTimestamp: time,
})
const identityOf = ({ name, namespace, creationTimestamp }: z.infer<typeof metadata>) => ({
  namespace,
  name,
  createdAt: creationTimestamp ?? 0,
})

export const workloadSchema = (kind: Workload['kind']): z.ZodType<Workload> =>
  z
    .object({
      metadata,
      spec: part({
        replicas: count,
        template: part({
          metadata: part({ labels }),
          spec: part({
            containers: listOf(z.object({ image: text })),
            nodeSelector: labels,
            tolerations: tolerationsSchema,
          }),
        }),
      }),
      status: part({ readyReplicas: count, numberReady: count, desiredNumberScheduled: count, conditions }),
    })
    .transform(({ metadata, spec, status }) => ({
      kind,
      ...identityOf(metadata),
      ready: (kind === 'DaemonSet' ? status.numberReady : status.readyReplicas) ?? 0,
      wanted: (kind === 'DaemonSet' ? status.desiredNumberScheduled : (spec.replicas ?? 1)) ?? 0,
      labels: spec.template.metadata.labels,
      images: spec.template.spec.containers.flatMap(({ image }) => image ?? []),
      nodeSelector: spec.template.spec.nodeSelector,
      tolerations: spec.template.spec.tolerations,
      failure: conditionOf(status.conditions, 'ReplicaFailure', 'True')?.message ?? null,
    }))

const containerSchema = z.object({
  image: text,
  restartCount: count,
  state: part({
    waiting: z.object({ reason: text, message: text }).nullish(),
    terminated: z.object({ reason: text }).nullish(),
  }),
  lastState: part({ terminated: z.object({ exitCode: z.number(), reason: text }).nullish() }),
})
const podStatusSchema = part({
  phase: text,
  reason: text,
  message: text,
  conditions,
  initContainerStatuses: listOf(containerSchema),
  containerStatuses: listOf(containerSchema),
})
const podImages = listOf(
  z.object({ image: text, imagePullPolicy: text }).transform(({ image, imagePullPolicy }) => ({
    name: image ?? '',
    policy: imagePullPolicy ?? 'IfNotPresent',
  })),
)
const ownerSchema = z.object({ kind: z.string(), name: z.string(), controller: z.boolean().nullish() })

export const podSchema: z.ZodType<AppPod> = z
  .object({
    metadata: metadata.extend({
      uid: text,
      deletionTimestamp: text,
      ownerReferences: listOf(ownerSchema),
      annotations: part({ [NOT_SPREAD_NOTE]: z.enum(NOT_SPREAD).nullable().catch(null) }),
    }),
    spec: part({
      nodeName: text,
      initContainers: podImages,
      containers: podImages,
      imagePullSecrets: listOf(z.object({ name: text })),
      volumes: listOf(z.looseObject({ persistentVolumeClaim: z.object({ claimName: text }).optional() })),
      tolerations: listOf(z.object({ key: text, effect: text, tolerationSeconds: z.number().nullish() })),
    }),
    status: podStatusSchema,
  })
  .transform(({ metadata, spec, status }) => ({
    uid: metadata.uid ?? '',
    name: metadata.name,
    namespace: metadata.namespace,
    owner: workloadKeyOf(metadata.namespace, metadata.ownerReferences),
    machine: spec.nodeName || null,
    createdAt: metadata.creationTimestamp ?? 0,
    isReady: conditionOf(status.conditions, 'Ready', 'True') !== undefined,
    changedAt: readinessChange(status.conditions) ?? metadata.creationTimestamp ?? 0,
    isMovable: mayRunElsewhere(spec),
    notSpread: metadata.annotations[NOT_SPREAD_NOTE],
    isLeaving: metadata.deletionTimestamp != null,
    isOver: status.phase === 'Succeeded' || status.phase === 'Failed',
    isRunning: status.containerStatuses.some(({ state }) => state.waiting == null),
    hasRestarted: status.containerStatuses.some(({ restartCount }) => (restartCount ?? 0) > 0),
    fault: podError(status),
    images: [...spec.initContainers, ...spec.containers],
    pullSecrets: spec.imagePullSecrets.flatMap(({ name }) => name ?? []),
    claims: spec.volumes.flatMap(({ persistentVolumeClaim }) => persistentVolumeClaim?.claimName ?? []),
    tolerations: spec.tolerations
      .filter(({ effect }) => !effect || effect === 'NoExecute')
      .map(({ key, tolerationSeconds }) => ({ key: key ?? '', seconds: tolerationSeconds ?? null })),
  }))

function workloadKeyOf(namespace: string, owners: readonly z.infer<typeof ownerSchema>[]): string | null {
  const { kind, name = '' } = owners.find(({ controller }) => controller === true) ?? {}
  // A Deployment names its ReplicaSets after itself and a hash, which spares reading them.
  if (kind === 'ReplicaSet')
    return keyOf({ kind: 'Deployment', namespace, name: name.replace(/-[^-]+$/, '') })
  return kind === 'StatefulSet' || kind === 'DaemonSet' ? keyOf({ kind, namespace, name }) : null
}

function podError(status: z.infer<typeof podStatusSchema>): string | null {
  const unplaced = conditionOf(status.conditions, 'PodScheduled', 'False')
  if (unplaced !== undefined) return `no machine can run it: ${unplaced.message ?? 'no reason given'}`
  const containers = [...status.initContainerStatuses, ...status.containerStatuses]
  const [stuck] = containers.flatMap((container) => containerError(container) ?? [])
  return stuck ?? (status.reason == null ? null : [status.reason, status.message ?? []].flat().join(': '))
}

const STARTING = ['ContainerCreating', 'PodInitializing']

function containerError({ image, state, lastState }: z.infer<typeof containerSchema>): string | null {
  // The kubelet reports this after a boot, until it has created the pod's sandbox again.
  if (state.terminated?.reason === 'Unknown') return 'it has not started since its machine booted'
  const { reason, message } = state.waiting ?? {}
  if (reason == null || STARTING.includes(reason)) return null
  if (/Image/.test(reason)) return `cannot get its image ${image ?? ''} (${reason})`
  const last = lastState.terminated
  if (reason !== 'CrashLoopBackOff' || last == null) return [reason, message ?? []].flat().join(': ')
  return last.reason === 'OOMKilled'
    ? 'it keeps getting killed: it needs more memory than it may use'
    : `it keeps exiting with code ${last.exitCode}: see \`kubectl logs --previous\``
}

const EVICTING = ['node.kubernetes.io/unreachable', 'node.kubernetes.io/not-ready']

export const nodeSchema = z
  .object({
    metadata: metadata.extend({ labels }),
    spec: part({
      taints: listOf(
        z.object({ key: z.string(), value: z.string().optional(), effect: z.string(), timeAdded: time }),
      ),
    }),
    status: part({ conditions, images: listOf(z.object({ names: listOf(z.string()) })) }),
  })
  .transform(({ metadata, spec, status }) => {
    const taint = spec.taints.find(({ key, effect }) => effect === 'NoExecute' && EVICTING.includes(key))
    return {
      name: metadata.name,
      isReady: conditionOf(status.conditions, 'Ready', 'True') !== undefined,
      changedAt: readinessChange(status.conditions) ?? 0,
      labels: metadata.labels,
      images: status.images.map(({ names }) => names),
      taints: spec.taints,
      taint: taint?.timeAdded == null ? null : { key: taint.key, addedAt: taint.timeAdded },
    }
  })

export const leaseSchema = z
  .object({ metadata, spec: part({ renewTime: time }) })
  .transform(({ metadata, spec }) => [metadata.name, spec.renewTime] as const)

export const eventSchema = z.object({
  involvedObject: part({ uid: text }),
  reason: text,
  message: text,
  lastTimestamp: time,
})

export const serviceSchema: z.ZodType<AppService> = z
  .object({
    metadata,
    spec: part({ type: text, selector: labels, externalTrafficPolicy: text }),
    status: part({ loadBalancer: part({ ingress: listOf(z.unknown()) }) }),
  })
  .transform(({ metadata, spec, status }) => ({
    ...identityOf(metadata),
    type: spec.type ?? 'ClusterIP',
    selector: spec.selector,
    isLocal: spec.externalTrafficPolicy === 'Local',
    hasAddress: status.loadBalancer.ingress.length > 0,
  }))

const backend = part({ service: part({ name: text }) })

export const ingressSchema: z.ZodType<AppIngress> = z
  .object({
    metadata: metadata.extend({ annotations: labels }),
    spec: part({
      ingressClassName: text,
      defaultBackend: backend,
      rules: listOf(z.object({ http: part({ paths: listOf(z.object({ backend })) }) })),
    }),
  })
  .transform(({ metadata, spec }) => ({
    ...identityOf(metadata),
    className: spec.ingressClassName ?? metadata.annotations['kubernetes.io/ingress.class'] ?? null,
    services: [
      spec.defaultBackend,
      ...spec.rules.flatMap(({ http }) => http.paths.map((path) => path.backend)),
    ].flatMap(({ service }) => service.name ?? []),
  }))

export const ingressClassSchema: z.ZodType<IngressClass> = z
  .object({ metadata: metadata.extend({ annotations: labels }), spec: part({ controller: text }) })
  .transform(({ metadata, spec }) => ({
    name: metadata.name,
    controller: spec.controller ?? '',
    isDefault: metadata.annotations['ingressclass.kubernetes.io/is-default-class'] === 'true',
  }))

const requirements = listOf(z.object({ key: z.string(), operator: z.string(), values: listOf(z.string()) }))
/** The host name's label, a Node's name, and the labels of drivers for local disks, such as TopoLVM and OpenEBS. */
const NAMES_A_NODE = /^metadata\.name$|\/(hostname|node|nodename|nodeid)$/

export const persistentVolumeSchema: z.ZodType<Volume> = z
  .object({
    metadata,
    spec: part({
      claimRef: z.object({ namespace: z.string(), name: z.string() }).nullish(),
      local: part({ path: text }),
      hostPath: part({ path: text }),
      nodeAffinity: part({
        required: part({
          nodeSelectorTerms: listOf(z.object({ matchExpressions: requirements, matchFields: requirements })),
        }),
      }),
    }),
    status: part({ phase: text }),
  })
  .transform(({ metadata, spec, status }) => {
    const [machine = null, ...others] = new Set(
      spec.nodeAffinity.required.nodeSelectorTerms
        .flatMap(({ matchExpressions, matchFields }) => [...matchExpressions, ...matchFields])
        .flatMap(({ key, operator, values }) => (operator === 'In' && NAMES_A_NODE.test(key) ? values : [])),
    )
    return {
      name: metadata.name,
      // A released volume still names its former claim, and another may have that name now.
      claim: spec.claimRef == null || status.phase === 'Released' ? null : fullName(spec.claimRef),
      machine: others.length === 0 ? machine : null,
      path: spec.local.path ?? spec.hostPath.path ?? null,
      createdAt: metadata.creationTimestamp ?? 0,
    }
  })
