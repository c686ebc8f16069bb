/** Parses Kubernetes objects, and keeps only the fields that muster needs to determine app health. */
import * as z from 'zod'
import { nodeSelectorTermsSchema } from '../../../core/kubernetes/node-affinity.ts'
import { tolerationsSchema } from '../../../core/kubernetes/tolerations.ts'
import type { Volume } from '../../../core/status/apps/volumes.ts'
import {
  type AppIngress,
  type AppNode,
  type AppPod,
  type AppService,
  type ContainerError,
  type Crash,
  fullName,
  type IngressClass,
  NOT_SPREAD,
  PRESSURES,
  type Workload,
  workloadKey,
} from '../../../core/status/apps/workloads.ts'
import { mayRunElsewhere } from '../../distribution/failover/movable-pods.ts'
import { RELEASED_POD_KEY } from '../../distribution/failover/released-pods.ts'
import { CORDONED_ANNOTATION, SHUTDOWN_ANNOTATION } from '../../distribution/kubernetes/nodes/drain.ts'
import {
  type Conditions,
  conditions,
  findCondition,
  listSchema,
  type Metadata,
  metadataSchema,
  nodeSchema,
  type Pod,
  section,
  stringMap,
  time,
} from '../../distribution/kubernetes/schemas.ts'

export const NOT_SPREAD_ANNOTATION = 'muster.dev/not-spread'

const optionalText = z.string().nullish()
const optionalCount = z.number().int().min(0).nullish()
const countOrZero = optionalCount.transform((value) => value ?? 0)
const nodeSelectionSchema = section({ nodeSelectorTerms: nodeSelectorTermsSchema })
const affinitySchema = section({
  nodeAffinity: section({ requiredDuringSchedulingIgnoredDuringExecution: nodeSelectionSchema }),
}).transform(({ nodeAffinity }) => nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution)

const readinessChangedAt = (allConditions: Conditions): number | null =>
  time.parse(findCondition(allConditions, 'Ready')?.lastTransitionTime)

const toIdentity = ({ name, namespace, creationTimestamp }: Metadata) => ({
  namespace,
  name,
  createdAt: creationTimestamp ?? 0,
})

export const workloadSchema = (kind: Workload['kind']): z.ZodType<Workload> =>
  z
    .object({
      metadata: metadataSchema.extend({ generation: countOrZero }),
      spec: section({
        replicas: optionalCount,
        updateStrategy: section({ type: optionalText, rollingUpdate: section({ partition: countOrZero }) }),
        template: section({
          metadata: section({ labels: stringMap }),
          spec: section({
            containers: listSchema(z.object({ image: optionalText })),
            nodeSelector: stringMap,
            affinity: affinitySchema,
            tolerations: tolerationsSchema,
          }),
        }),
      }),
      status: section({
        observedGeneration: countOrZero,
        replicas: countOrZero,
        readyReplicas: countOrZero,
        updatedReplicas: countOrZero,
        numberReady: countOrZero,
        desiredNumberScheduled: countOrZero,
        updatedNumberScheduled: countOrZero,
        conditions,
      }),
    })
    .transform(({ metadata, spec, status }) => {
      const { type, rollingUpdate } = spec.updateStrategy
      const desired = kind === 'DaemonSet' ? status.desiredNumberScheduled : (spec.replicas ?? 1)
      // Each kind of workload sets only its own fields, and the others are 0. A StatefulSet's pods below `partition`
      // keep the old version on purpose, so they count as updated.
      const updated = status.updatedReplicas + status.updatedNumberScheduled + rollingUpdate.partition
      const hasOldPods = type !== 'OnDelete' && updated < Math.max(desired, status.replicas)
      return {
        kind,
        ...toIdentity(metadata),
        ready: kind === 'DaemonSet' ? status.numberReady : status.readyReplicas,
        wanted: desired,
        isProcessed: status.observedGeneration > 0,
        isUpdating: status.observedGeneration < metadata.generation || hasOldPods,
        labels: spec.template.metadata.labels,
        images: spec.template.spec.containers.flatMap(({ image }) => image ?? []),
        nodeSelector: spec.template.spec.nodeSelector,
        nodeAffinity: spec.template.spec.affinity.nodeSelectorTerms,
        tolerations: spec.template.spec.tolerations,
        failure: findCondition(status.conditions, 'ReplicaFailure', 'True')?.message ?? null,
      }
    })

export const toAppPod = ({ metadata, spec, status, ...pod }: Pod): AppPod => ({
  ...toIdentity(metadata),
  uid: metadata.uid,
  owner: toOwnerKey(metadata.namespace, pod.controller ?? findFormerController(metadata)),
  ...(RELEASED_POD_KEY in metadata.labels && { isDetached: true }),
  parent:
    metadata.ownerReferences.find(({ kind }) => kind !== 'Node')?.name ??
    metadata.annotations[RELEASED_POD_KEY] ??
    null,
  machine: spec.nodeName || null,
  isReady: pod.isReady,
  changedAt: readinessChangedAt(status.conditions) ?? metadata.creationTimestamp ?? 0,
  isMovable: mayRunElsewhere(spec),
  notSpread: NOT_SPREAD.find((reason) => reason === metadata.annotations[NOT_SPREAD_ANNOTATION]) ?? null,
  isTerminating: pod.isTerminating,
  ...(metadata.deletionTimestamp != null && { graceEndsAt: Date.parse(metadata.deletionTimestamp) }),
  isTerminated: pod.isFinished,
  isPending: status.phase === 'Pending',
  isRunning: status.containerStatuses.some(({ state }) => state.waiting == null),
  ...buildContainerStart(status),
  restarts: pod.restarts,
  crashes: status.containerStatuses.flatMap((container) => findLastCrash(container) ?? []),
  oomKills: [...status.initContainerStatuses, ...status.containerStatuses]
    .flatMap(({ state, lastState }) => [state.terminated, lastState.terminated])
    .flatMap((exit) => (exit?.reason === 'OOMKilled' ? Date.parse(exit.finishedAt) : [])),
  failure: podError(status),
  containerError: pod.isReady ? null : findContainerError({ metadata, spec, status }),
  awaitsSandbox:
    spec.nodeName !== '' &&
    !pod.isReady &&
    !pod.isFinished &&
    findCondition(status.conditions, 'PodReadyToStartContainers', 'True') === undefined,
  images: [...spec.initContainers, ...spec.containers].map(({ image, imagePullPolicy }) => ({
    name: image,
    policy: imagePullPolicy || 'IfNotPresent',
  })),
  pullSecrets: spec.imagePullSecrets.flatMap(({ name }) => name || []),
  claims: spec.volumes.flatMap(({ persistentVolumeClaim }) => persistentVolumeClaim?.claimName || []),
  tolerations: spec.tolerations
    .filter(({ effect }) => !effect || effect === 'NoExecute')
    .map(({ key, tolerationSeconds }) => ({ key, seconds: tolerationSeconds ?? null })),
})

/** A pod that a failover has detached from its ReplicaSet still belongs to the app. Any other pod is its own owner. */
function findFormerController({
  name,
  annotations,
}: Pod['metadata']): Pick<NonNullable<Pod['controller']>, 'kind' | 'name'> {
  const replicaSet = annotations[RELEASED_POD_KEY]
  return replicaSet === undefined ? { kind: 'Pod', name } : { kind: 'ReplicaSet', name: replicaSet }
}

/** A ReplicaSet is named DEPLOYMENT-HASH, so the owning Deployment is known without reading the ReplicaSet. */
const toOwnerKey = (namespace: string, { kind, name }: ReturnType<typeof findFormerController>): string =>
  kind === 'ReplicaSet'
    ? workloadKey({ kind: 'Deployment', namespace, name: name.replace(/-[^-]+$/, '') })
    : workloadKey({ kind, namespace, name })

function buildContainerStart(status: Pod['status']): Pick<AppPod, 'container' | 'startedAt' | 'startupMs'> {
  const startOf = (container?: ContainerStatus): number =>
    Date.parse(container?.state.running?.startedAt ?? '')

  const running = status.containerStatuses.find(({ state }) => state.running)
  const sidecars = status.initContainerStatuses.filter(({ state }) => state.running)
  const readyAt = Date.parse(findCondition(status.conditions, 'ContainersReady')?.lastTransitionTime ?? '')

  return {
    container: running?.containerID.replace(/^.*\/\//, '') ?? null,
    startedAt: Math.max(0, ...[...status.containerStatuses, ...sidecars].map(startOf)) || null,
    startupMs: readyAt - startOf(running) || 0,
  }
}

function findContainerError({
  metadata,
  spec,
  status,
}: Pick<Pod, 'metadata' | 'spec' | 'status'>): ContainerError | null {
  if (status.phase === 'Succeeded') return null
  const unready = [...status.initContainerStatuses, ...status.containerStatuses].filter(({ ready }) => !ready)
  for (const { name, image, state, lastState } of unready) {
    if (state.waiting?.reason.includes('Image')) {
      const cause = state.waiting.message.replace(/^Back-off .*?ErrImagePull: /, '')
      return { reason: `cannot pull the image ${image}: ${cause}` }
    }

    const exit = state.terminated ?? lastState.terminated
    // A container that a reboot has stopped has not crashed. The kubelet gives such an exit the reason `Unknown`.
    if (exit == null || exit.reason === 'Unknown') continue
    if (exit.exitCode === 0 && spec.restartPolicy !== 'Always') continue

    // Only the message of a StartError comes from the container runtime. Other messages are output of the app.
    const detail = exit.reason === 'StartError' ? exit.message : exit.reason
    // If the container runs again, the log of the crash belongs to its previous instance (`kubectl logs --previous`).
    const previous = state.running != null
    return {
      reason: `the container ${name} exited with code ${exit.exitCode} (${detail})`,
      crashed: { namespace: metadata.namespace, pod: metadata.name, container: name, previous },
    }
  }
  return null
}

function podError(status: Pod['status']): string | null {
  const unschedulable = findCondition(status.conditions, 'PodScheduled', 'False')
  if (unschedulable !== undefined) {
    return `no machine can run it: ${unschedulable.message ?? 'no reason given'}`
  }

  const containers = [...status.initContainerStatuses, ...status.containerStatuses]
  const [stuckReason] = containers.flatMap((container) => waitingReason(container) ?? [])
  return (
    stuckReason ?? (status.reason === '' ? null : [status.reason, status.message || []].flat().join(': '))
  )
}

type ContainerStatus = Pod['status']['containerStatuses'][0]

const STARTING_REASONS = ['ContainerCreating', 'PodInitializing']

function waitingReason({ image, state, lastState }: ContainerStatus): string | null {
  // The kubelet reports the reason `Unknown` after a reboot, until it has recreated the pod's sandbox.
  if (state.terminated?.reason === 'Unknown') return 'it has not started since its machine booted'

  const { reason, message } = state.waiting ?? {}
  if (!reason || STARTING_REASONS.includes(reason)) return null
  if (/Image/.test(reason)) return `cannot get its image ${image} (${reason})`

  const lastExit = lastState.terminated
  if (reason !== 'CrashLoopBackOff' || lastExit == null) return [reason, message || []].flat().join(': ')
  return crashText(lastExit)
}

function findLastCrash({
  state,
  lastState: { terminated: lastExit },
  restartCount,
}: ContainerStatus): Crash | null {
  if (lastExit == null || lastExit.reason === 'Unknown' || state.running == null) return null
  return {
    count: restartCount ?? 0,
    ranMs: Date.parse(lastExit.finishedAt) - Date.parse(lastExit.startedAt),
    restartedAt: Date.parse(state.running.startedAt),
    text: crashText(lastExit),
  }
}

function crashText(lastExit: NonNullable<ContainerStatus['state']['terminated']>): string {
  return lastExit.reason === 'OOMKilled'
    ? 'it keeps getting killed: it needs more memory than it may use'
    : `it keeps exiting with code ${lastExit.exitCode}: see \`kubectl logs --previous\``
}

const EVICTING_TAINTS = ['node.kubernetes.io/unreachable', 'node.kubernetes.io/not-ready']

function cordonOf({ annotations }: Metadata): AppNode['cordon'] {
  if (CORDONED_ANNOTATION in annotations) return 'drain'
  return SHUTDOWN_ANNOTATION in annotations ? 'shutdown' : 'owner'
}

export const appNodeSchema = nodeSchema.transform(
  ({ metadata, spec, status }): Omit<AppNode, 'renewedAt'> => {
    const taint = spec.taints.find(
      ({ key, effect }) => effect === 'NoExecute' && EVICTING_TAINTS.includes(key),
    )
    const addedAt = time.parse(taint?.timeAdded)
    return {
      name: metadata.name,
      isReady: findCondition(status.conditions, 'Ready', 'True') !== undefined,
      changedAt: readinessChangedAt(status.conditions) ?? 0,
      labels: metadata.labels,
      images: status.images.map(({ names }) => names),
      taints: spec.taints,
      cordon: spec.unschedulable ? cordonOf(metadata) : null,
      pressures: PRESSURES.filter((type) => findCondition(status.conditions, type, 'True')),
      taint: taint === undefined || addedAt === null ? null : { key: taint.key, addedAt },
    }
  },
)

/** Parses the status of a Service or Ingress into the IPs or host names that its load balancer has assigned. */
const assignedAddressesSchema = section({
  loadBalancer: section({ ingress: listSchema(z.object({ ip: optionalText, hostname: optionalText })) }),
}).transform(({ loadBalancer }) => loadBalancer.ingress.map(({ ip, hostname }) => ip || hostname || ''))

export const serviceSchema: z.ZodType<AppService> = z
  .object({
    metadata: metadataSchema,
    spec: section({
      type: optionalText,
      selector: stringMap,
      externalTrafficPolicy: optionalText,
      ports: listSchema(
        z.object({
          port: z.number(),
          nodePort: optionalCount,
          protocol: optionalText,
          name: optionalText,
          appProtocol: optionalText,
        }),
      ),
    }),
    status: assignedAddressesSchema,
  })
  .transform(({ metadata, spec, status }) => ({
    ...toIdentity(metadata),
    type: spec.type ?? 'ClusterIP',
    selector: spec.selector,
    isLocal: spec.externalTrafficPolicy === 'Local',
    addresses: status,
    ports: spec.ports.map(({ port, nodePort, protocol, name, appProtocol }) => ({
      port,
      nodePort: nodePort ?? null,
      protocol: protocol ?? 'TCP',
      label: appProtocol ?? name ?? '',
    })),
  }))

const backendSchema = section({ service: section({ name: optionalText }) })

export const ingressSchema: z.ZodType<AppIngress> = z
  .object({
    metadata: metadataSchema,
    spec: section({
      ingressClassName: optionalText,
      defaultBackend: backendSchema,
      tls: listSchema(z.object({ hosts: listSchema(z.string()) })),
      rules: listSchema(
        z.object({
          host: optionalText,
          http: section({ paths: listSchema(z.object({ path: optionalText, backend: backendSchema })) }),
        }),
      ),
    }),
    status: assignedAddressesSchema,
  })
  .transform(({ metadata, spec, status }) => {
    const hasTls = (host: string): boolean =>
      metadata.annotations['traefik.ingress.kubernetes.io/router.tls'] === 'true' ||
      spec.tls.some(
        ({ hosts }) =>
          hosts.length === 0 || hosts.includes(host) || hosts.includes(host.replace(/^[^.]+/, '*')),
      )

    const paths = spec.rules.flatMap(({ host, http }) => http.paths.map((path) => ({ host, ...path })))
    return {
      ...toIdentity(metadata),
      className: spec.ingressClassName ?? metadata.annotations['kubernetes.io/ingress.class'] ?? null,
      addresses: status,
      routes: [{ host: null, path: null, backend: spec.defaultBackend }, ...paths].flatMap(
        ({ host, path, backend: { service } }) =>
          service.name
            ? { service: service.name, host: host || null, path: path || '/', hasTls: hasTls(host ?? '') }
            : [],
      ),
    }
  })

export const ingressClassSchema: z.ZodType<IngressClass> = z
  .object({ metadata: metadataSchema, spec: section({ controller: optionalText }) })
  .transform(({ metadata, spec }) => ({
    name: metadata.name,
    controller: spec.controller ?? '',
    isDefault: metadata.annotations['ingressclass.kubernetes.io/is-default-class'] === 'true',
  }))

/** Matches node affinity keys that identify a node: its name, its hostname label, or a TopoLVM or OpenEBS label. */
const NODE_IDENTITY_KEY = /^metadata\.name$|\/(hostname|node|nodename|nodeid)$/

export const persistentVolumeSchema: z.ZodType<Volume> = z
  .object({
    metadata: metadataSchema,
    spec: section({
      claimRef: z.object({ namespace: z.string(), name: z.string() }).nullish(),
      local: section({ path: optionalText }),
      hostPath: section({ path: optionalText }),
      nodeAffinity: section({ required: nodeSelectionSchema }),
    }),
    status: section({ phase: optionalText }),
  })
  .transform(({ metadata, spec, status }) => {
    const [machine = null, ...otherMachines] = new Set(
      spec.nodeAffinity.required.nodeSelectorTerms
        .flatMap(({ matchExpressions, matchFields }) => [...matchExpressions, ...matchFields])
        .flatMap(({ key, operator, values }) =>
          operator === 'In' && NODE_IDENTITY_KEY.test(key) ? values : [],
        ),
    )
    return {
      name: metadata.name,
      // Ignore the claimRef of a Released volume, because that claim was deleted and a new claim may have its name.
      claim: spec.claimRef == null || status.phase === 'Released' ? null : fullName(spec.claimRef),
      machine: otherMachines.length === 0 ? machine : null,
      path: spec.local.path ?? spec.hostPath.path ?? null,
      createdAt: metadata.creationTimestamp ?? 0,
    }
  })
