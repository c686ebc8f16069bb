/** Reads the pods, workloads and Nodes from which the core finds sets of claims, and machines that can take them. */
import * as z from 'zod'
import { fullName } from '../../../core/status/apps/workloads.ts'
import { STATELESS_VOLUME_FIELDS } from '../../../host/distribution/failover/movable-pods.ts'
import { type ApiRequester, listObjects } from '../../../host/distribution/kubernetes/objects.ts'
import { claimsOf } from '../../../host/distribution/kubernetes/pods.ts'
import {
  findCondition,
  listSchema,
  metadataSchema,
  nodeSchema,
  type Pod,
  podSchema,
  section,
  stringMap,
} from '../../../host/distribution/kubernetes/schemas.ts'
import type { GroupNode, GroupPod } from '../core/pods.ts'
import type { LocalVolume, Reason } from '../core/record.ts'
import { isHostData } from './pods.ts'
import {
  resourcesSchema,
  type SchedulingSpec,
  schedulingSpecSchema,
  toRequirements,
  unpredictableRequirement,
} from './scheduling.ts'

/** Reads all pods and Nodes, and the pod templates that may use these volumes. Makes no request without a volume. */
export async function readPodsAndNodes(
  api: ApiRequester,
  volumes: readonly LocalVolume[],
): Promise<{ pods: GroupPod[]; nodes: GroupNode[] }> {
  if (volumes.length === 0) return { pods: [], nodes: [] }

  const [pods, nodes, templates] = await Promise.all([
    readPods(api),
    listObjects(api, '/api/v1/nodes', groupNodeSchema, { isRequired: true }),
    readTemplates(
      api,
      volumes.map(({ claim }) => claim),
    ),
  ])
  return { pods: [...pods, ...templates], nodes }
}

/** Lists the unfinished pods of one namespace, or of all. */
export async function readPods(api: ApiRequester, namespace?: string): Promise<GroupPod[]> {
  const path = namespace === undefined ? '/api/v1/pods' : `/api/v1/namespaces/${namespace}/pods`
  return (await listObjects(api, path, groupPodSchema, { isRequired: true })).flat()
}

const groupNodeSchema = z.unknown().transform((object): GroupNode => {
  const { metadata, spec, status } = nodeSchema.parse(object)
  return {
    name: metadata.name,
    labels: metadata.labels,
    isReady:
      findCondition(status.conditions, 'Ready', 'True') !== undefined && metadata.deletionTimestamp == null,
    isCordoned: spec.unschedulable,
    taints: spec.taints,
    allocatable: allocatableSchema.parse(object).status.allocatable,
    architecture: status.nodeInfo?.architecture ?? null,
    images: new Set(status.images.flatMap(({ names }) => names)),
  }
})
const allocatableSchema = z.object({ status: section({ allocatable: resourcesSchema }) })
const podSchedulingSchema = z.object({ spec: schedulingSpecSchema })

/** The controllers that are known to replace a deleted pod on any machine. */
const REPLACING_CONTROLLERS: readonly string[] = ['ReplicaSet', 'ReplicationController', 'StatefulSet', 'Job']

const groupPodSchema = z.unknown().transform((object): GroupPod[] => {
  const pod = podSchema.parse(object)
  if (pod.isFinished) return []

  const groupPod = toGroupPod(pod, podSchedulingSchema.parse(object).spec)
  if (REPLACING_CONTROLLERS.includes(pod.controller?.kind ?? '')) return [groupPod]

  const obstacle = {
    message:
      pod.controller === null
        ? 'has no controller that would replace it'
        : `belongs to a ${pod.controller.kind}, which may not replace it on another machine`,
    hint: 'run the pod with a Deployment or a StatefulSet',
  }
  return [{ ...groupPod, obstacle }]
})

function toGroupPod(pod: Pod, scheduling: SchedulingSpec): GroupPod {
  const { metadata, spec } = pod
  return {
    ...toRequirements(scheduling, metadata.namespace),
    state: pod.isTerminating ? 'terminating' : 'active',
    description: `the pod ${fullName(metadata)}`,
    labels: metadata.labels,
    machine: spec.nodeName || null,
    claims: claimsOf(pod),
    images: [...spec.initContainers, ...spec.containers].map(({ image, imagePullPolicy }) => ({
      name: image,
      policy: imagePullPolicy,
    })),
    hostPaths: spec.volumes.flatMap(({ hostPath }) => (hostPath && mustExist(hostPath) ? hostPath.path : [])),
    obstacle: findSpecObstacle(spec, scheduling),
  }
}

/** With a `type`, the kubelet starts the pod only if the path exists. Without one, the app finds its device missing. */
const mustExist = ({ path, type }: { readonly path: string; readonly type?: string | undefined }): boolean =>
  type ? !type.endsWith('OrCreate') : /^\/(dev|sys|run|var\/run)\//.test(path)

function findSpecObstacle(spec: Pod['spec'], scheduling: SchedulingSpec): Reason | null {
  const requirement = unpredictableRequirement(scheduling)
  if (requirement !== null) {
    return {
      message: `uses ${requirement}, so muster cannot tell where it may run`,
      hint: 'select its machines with a nodeSelector or an affinity instead',
    }
  }

  const volume = spec.volumes.find((candidate) => !isUsableElsewhere(spec, candidate))
  if (volume === undefined) return null
  return {
    message: `has the volume "${volume.name}", which another machine may lack`,
    hint: 'keep the pod’s data in annotated claims, and mount other host directories with `readOnly`',
  }
}

function isUsableElsewhere(spec: Pod['spec'], volume: Pod['spec']['volumes'][number]): boolean {
  const { name, hostPath } = volume
  if (hostPath) return !isHostData(spec, name, hostPath.path)

  return Object.keys(volume).every(
    (field) => STATELESS_VOLUME_FIELDS.has(field) || ['persistentVolumeClaim', 'nfs'].includes(field),
  )
}

const TEMPLATE_KINDS = [
  ['Deployment', '/apis/apps/v1', 'deployments'],
  ['StatefulSet', '/apis/apps/v1', 'statefulsets'],
  ['CronJob', '/apis/batch/v1', 'cronjobs'],
] as const

const templateSchema = z.object({ metadata: section({ labels: stringMap }), spec: z.unknown() }).optional()
const workloadSchema = z.object({
  metadata: metadataSchema,
  spec: section({
    template: templateSchema,
    jobTemplate: section({ spec: section({ template: templateSchema }) }),
    volumeClaimTemplates: listSchema(z.object({ metadata: z.object({ name: z.string() }) })),
  }),
})

/** Templates say where the pods of a stopped app may run. Only a template shows that the owner has set `nodeName`. */
export async function readTemplates(api: ApiRequester, claims: readonly string[]): Promise<GroupPod[]> {
  const namespaces = new Set(claims.map((claim) => claim.split('/')[0]))

  const templates: GroupPod[] = []
  for (const namespace of namespaces) {
    for (const [kind, group, plural] of TEMPLATE_KINDS) {
      const workloads = await listObjects(api, `${group}/namespaces/${namespace}/${plural}`, workloadSchema)
      templates.push(...workloads.flatMap((workload) => toTemplatePods(kind, workload, claims)))
    }
  }
  return templates
}

/** A StatefulSet with claim templates yields one pod for each ordinal that has an annotated claim. */
function toTemplatePods(
  kind: string,
  { metadata, spec }: z.infer<typeof workloadSchema>,
  claims: readonly string[],
): GroupPod[] {
  const template = spec.template ?? spec.jobTemplate.spec.template
  if (template === undefined) return []

  const pod = podSchema.parse({
    metadata: { name: metadata.name, namespace: metadata.namespace, ...template.metadata },
    spec: template.spec,
  })
  const groupPod = toGroupPod(pod, schedulingSpecSchema.parse(template.spec))
  const obstacle =
    pod.spec.nodeName === ''
      ? groupPod.obstacle
      : { message: `is pinned to ${pod.spec.nodeName}`, hint: 'remove `nodeName` from the pod template' }

  const prefixes = spec.volumeClaimTemplates.map(
    (claim) => `${metadata.namespace}/${claim.metadata.name}-${metadata.name}-`,
  )
  const ordinals = claims
    .flatMap((claim) =>
      prefixes.flatMap((prefix) => (claim.startsWith(prefix) ? claim.slice(prefix.length) : [])),
    )
    .filter((ordinal) => /^\d+$/.test(ordinal))
  const ownClaims =
    ordinals.length === 0
      ? [[]]
      : [...new Set(ordinals)].map((ordinal) => prefixes.map((prefix) => prefix + ordinal))

  return ownClaims.map((own) => ({
    ...groupPod,
    state: 'template',
    description: `the ${kind} ${fullName(metadata)}`,
    machine: null,
    claims: [...groupPod.claims, ...own],
    obstacle,
  }))
}
