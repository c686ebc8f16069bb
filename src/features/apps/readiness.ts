/**
 * Determines whether an app is ready. In addition to the workload health that `muster status` shows, it checks for
 * unfinished rolling updates and Jobs, unbound PersistentVolumeClaims and crashing containers.
 */

import * as z from 'zod'
import { CHART_DIGEST_ANNOTATION } from '../../config/manifest/chart-manifest.ts'
import { evaluateApps, findCrashLoop } from '../../core/status/apps/app-health.ts'
import { listEndpoints } from '../../core/status/apps/endpoints.ts'
import { listIngressGroups } from '../../core/status/apps/ingress.ts'
import { traefikInstallation } from '../../core/status/apps/unreachable.ts'
import {
  type AppPod,
  fullName,
  workloadKey as indexKeyOf,
  WorkloadIndex,
} from '../../core/status/apps/workloads.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { type ApiRequester, listObjects } from '../../host/distribution/kubernetes/objects.ts'
import {
  conditions,
  eventSchema,
  findCondition,
  metadataSchema,
  section,
  stringMap,
  text,
} from '../../host/distribution/kubernetes/schemas.ts'
import { readWorkloads } from '../../host/observe/health/read-workloads.ts'
import { type Readiness, workloadKindSchema } from './api.ts'
import { type AppObject, formatAppObject, isCustomResource } from './app-report.ts'
import { formatPodLocation } from './charts/helm-job.ts'
import { CONFIG_HASH, readRevisions, releaseObjects } from './charts/release.ts'
import { targetId } from './core/restarts.ts'
import { readJobFailures } from './jobs/failures.ts'
import type { ConfigState } from './restarts/controller.ts'

type Blocker = Readiness['blockers'][number]

const LIST_PATH_BY_KIND = {
  Deployment: '/apis/apps/v1/deployments',
  StatefulSet: '/apis/apps/v1/statefulsets',
  DaemonSet: '/apis/apps/v1/daemonsets',
  Job: '/apis/batch/v1/jobs',
  CronJob: '/apis/batch/v1/cronjobs',
  Pod: '/api/v1/pods',
  PersistentVolumeClaim: '/api/v1/persistentvolumeclaims',
  Service: '/api/v1/services',
  Ingress: '/apis/networking.k8s.io/v1/ingresses',
  HelmChart: '/apis/helm.cattle.io/v1/helmcharts',
}

const liveSchema = z.object({
  metadata: metadataSchema,
  spec: section({
    targetNamespace: text,
    template: section({ metadata: section({ annotations: stringMap }) }),
    suspend: z.boolean().nullish(),
  }),
  status: section({ phase: text, conditions }),
})
type LiveObject = z.infer<typeof liveSchema> & { readonly kind: string; readonly key: string }

const toIndexKey = (kind: string, { namespace, name }: Pick<AppObject, 'namespace' | 'name'>): string =>
  indexKeyOf({ kind, namespace: namespace ?? 'default', name })

/** Reads the cluster's state once for all apps. */
export async function readClusterForReadiness(
  server: ApiRequester,
  { nodes, cluster }: StatusDocument,
  wallMs: number,
) {
  const responses = new Map<string, string>()
  const api: ApiRequester = {
    async request(method, path) {
      const body = responses.get(path) ?? (await server.request(method, path))
      responses.set(path, body)
      return body
    },
  }

  // Cache the Jobs before the pods. A Job that failed in between would seem to have lost its pod (jobs/failures.ts).
  await listObjects(api, LIST_PATH_BY_KIND.Job, liveSchema)
  // `isBrief` is false, so the pods and nodes are always read.
  const index = new WorkloadIndex(await readWorkloads(api, false), nodes, wallMs)
  const objects: LiveObject[] = []
  // List the objects of each kind. HelmCharts get a small page size, because each can embed a whole chart archive.
  for (const [kind, path] of Object.entries(LIST_PATH_BY_KIND)) {
    for (const object of await listObjects(api, path, liveSchema, kind === 'HelmChart' ? { limit: 4 } : {})) {
      objects.push({ ...object, kind, key: toIndexKey(kind, object.metadata) })
    }
  }
  const events = await listObjects(api, '/api/v1/events', eventSchema, {
    fieldSelector: 'involvedObject.kind=PersistentVolumeClaim',
  })
  const pods = index.snapshot.placement?.pods.filter((pod) => !pod.isTerminating) ?? []

  return {
    index,
    objects,
    jobFailures: await readJobFailures(
      (path, schema) => listObjects(api, path, schema),
      async () => pods,
    ),
    uncheckable: await uncheckableCharts(api, objects),
    undeployed: await undeployedCharts(api, objects),
    events: events.sort((a, b) => (a.lastTimestamp ?? 0) - (b.lastTimestamp ?? 0)),
    pods: Map.groupBy(pods, ({ owner }) => owner),
    workloads: new Map(index.snapshot.workloads.map((app) => [toIndexKey(app.kind, app), app])),
    health: new Map(evaluateApps(index, wallMs).map((app) => [toIndexKey(app.kind, app), app])),
    endpoints: listEndpoints(index, cluster.address?.address),
  }
}

type ClusterState = Awaited<ReturnType<typeof readClusterForReadiness>>

const helmJobKey = ({ namespace, name }: LiveObject['metadata']): string =>
  toIndexKey('Job', { namespace, name: `helm-install-${name}` })

/**
 * Finds the user-written HelmChart objects whose release is not deployed. HelmCharts that muster generated are skipped,
 * because charts/helm-job.ts checks their releases.
 */
async function undeployedCharts(api: ApiRequester, liveObjects: readonly LiveObject[]): Promise<Set<string>> {
  const undeployedKeys = new Set<string>()
  for (const { kind, key, metadata, spec } of liveObjects) {
    if (kind !== 'HelmChart' || CHART_DIGEST_ANNOTATION in metadata.annotations) continue
    const [newest] = await readRevisions(api, {
      ...metadata,
      namespace: spec.targetNamespace || metadata.namespace,
    })

    const job = liveObjects.find((object) => object.key === helmJobKey(metadata))
    // Check that the Helm release's newest revision came from the current install Job, by comparing the configuration
    // hash that k3s records on both. The check passes if the revision has no hash, as with older k3s versions.
    const isCurrent = job?.spec.template.metadata.annotations[CONFIG_HASH]?.includes(newest?.hash ?? '')
    if (newest?.status !== 'deployed' || !isCurrent) undeployedKeys.add(key)
  }
  return undeployedKeys
}

/** Finds the chart apps without a workload whose release has custom resources or cannot be read. */
async function uncheckableCharts(
  api: ApiRequester,
  liveObjects: readonly LiveObject[],
): Promise<Map<string, 'custom' | 'unreadable'>> {
  const reasonsByKey = new Map<string, 'custom' | 'unreadable'>()
  for (const { kind, key, metadata, spec } of liveObjects) {
    if (kind !== 'HelmChart' || !(CHART_DIGEST_ANNOTATION in metadata.annotations)) continue

    const appObjects = selectAppObjects([{ ...metadata, kind, group: 'helm.cattle.io' }], liveObjects)
    if (appObjects.some((object) => workloadKindSchema.safeParse(object.kind).success)) continue

    const release = { name: metadata.name, namespace: spec.targetNamespace || metadata.namespace }
    // A release that cannot be read must not hide the readiness of the other apps.
    const objects = await releaseObjects(api, release).catch(() => null)
    if (objects === null) reasonsByKey.set(key, 'unreadable')
    else if (objects.some(isCustomResource)) reasonsByKey.set(key, 'custom')
  }
  return reasonsByKey
}

export function computeReadiness(
  manifest: readonly AppObject[],
  cluster: ClusterState,
  planAgeMs = 0,
  config: ConfigState = { restarts: [], isCompared: true, error: null },
): Omit<Readiness, 'name' | 'sha256'> {
  const appObjects = selectAppObjects(manifest, cluster.objects)
  // The version is in effect only when the workloads that it has restarted are ready, even those of other apps.
  const restartedKeys = config.restarts.map((restart) => toIndexKey(restart.kind, restart))
  const runningObjects = new Set([
    ...appObjects,
    ...cluster.objects.filter(({ key }) => restartedKeys.includes(key)),
  ])
  const pods = [...runningObjects].flatMap(({ key }) => cluster.pods.get(key) ?? [])

  // Also check the PersistentVolumeClaims that the pods mount, because a StatefulSet's claims are not in the manifest.
  const mountedClaimKeys = new Set(
    pods.flatMap(({ namespace, claims }) =>
      claims.map((name) => toIndexKey('PersistentVolumeClaim', { namespace, name })),
    ),
  )
  const mountedClaims = cluster.objects.filter(({ key }) => mountedClaimKeys.has(key))

  const checkedObjects = [...new Set([...runningObjects, ...mountedClaims])]
  const blockers = checkedObjects.flatMap((object) => findBlocker(object, cluster) ?? [])
  const missing = missingWorkloads(manifest, cluster)

  const sinceRestarts = pods
    .filter((pod) => pod.restarts > 0 && !pod.isTerminated)
    .map((pod) => computeSteadyMs(pod, cluster))

  return {
    isUnknown:
      (pods.length === 0 && manifest.some(isCustomResource)) ||
      appObjects.some(({ key }) => cluster.uncheckable.has(key)),
    isUnreadable: appObjects.some(({ key }) => cluster.uncheckable.get(key) === 'unreadable'),
    blockers: [...missing, ...configBlockers(config), ...blockers],
    failingCronJobs: cluster.jobFailures
      .filter(
        (failure) =>
          failure.kind === 'CronJob' && appObjects.some(({ key }) => key === toIndexKey('CronJob', failure)),
      )
      .map((failure) => ({ name: fullName(failure), reason: failure.reason, isFinal: failure.isFinal })),
    steadyMs: Math.min(
      planAgeMs,
      ...pods.filter((pod) => !pod.isTerminated).map((pod) => computeSteadyMs(pod, cluster)),
    ),
    ...(sinceRestarts.length > 0 && { sinceRestartMs: Math.min(...sinceRestarts) }),
    crashingRevision: findCrashingRevision(pods, cluster),
    urls: [...new Set(appObjects.flatMap(({ key }) => cluster.endpoints.get(key) ?? []))],
    restarts: pods.reduce((sum, { restarts }) => sum + restarts, 0),
  }
}

/** Returns why an object is not ready, or null if it is. The error of one of its pods takes precedence. */
function findBlocker(object: LiveObject, cluster: ClusterState): Blocker | null {
  const reason = notReadyReason(object, cluster)
  if (reason === null) return null

  const candidates = (cluster.pods.get(object.key) ?? []).filter(
    (pod) => !pod.isTerminated || !cluster.health.has(object.key),
  )
  const podLocation = ['Job', 'Pod'].includes(object.kind) ? formatPodLocation(candidates) : ''
  const [blocker = { reason: reason + podLocation }] = candidates.flatMap(podBlockers)

  const isFinal = findCondition(object.status.conditions, 'Failed', 'True') !== undefined
  const isRunning =
    object.kind === 'Job' &&
    candidates.some((pod) => pod.machine !== null && !pod.isTerminated && podBlockers(pod).length === 0)
  return {
    ...blocker,
    isFinal,
    ...(isRunning && { isRunning }),
    object: { kind: object.kind, namespace: object.metadata.namespace, name: object.metadata.name },
    reason: `${formatAppObject({ ...object.metadata, kind: object.kind })}: ${blocker.reason}`,
  }
}

function configBlockers({ restarts, isCompared, error }: ConfigState): Blocker[] {
  const errorSuffix = error === null ? '' : `: ${error}`
  if (!isCompared) return [{ reason: `muster has not checked yet whether pods must restart${errorSuffix}` }]

  return restarts
    .filter(({ isSent }) => !isSent)
    .map((restart) => {
      const { kind, namespace, name, cause } = restart
      const state =
        kind === 'Pod'
          ? 'delete the pod, and create it again'
          : `muster has not restarted it yet${errorSuffix}`
      return {
        reason: `${targetId(restart)}: it started before ${cause} changed; ${state}`,
        object: { kind, namespace, name },
      }
    })
}

/** Reports the workloads of the manifest that do not exist in Kubernetes. */
function missingWorkloads(manifest: readonly AppObject[], cluster: ClusterState): Blocker[] {
  return manifest
    .filter(
      (object) =>
        object.group === 'apps' &&
        object.kind in LIST_PATH_BY_KIND &&
        !cluster.health.has(toIndexKey(object.kind, object)),
    )
    .map((object) => ({
      reason: `${formatAppObject(object)}: it does not exist`,
      object: { kind: object.kind, namespace: object.namespace ?? 'default', name: object.name },
    }))
}

/**
 * Says whose pods crash: those of a workload's `only` revision, or of the `previous` one while the updated pods have
 * not started. Undefined if no pod crashes, or if the revision is unclear.
 */
function findCrashingRevision(pods: readonly AppPod[], cluster: ClusterState): Readiness['crashingRevision'] {
  for (const pod of pods.filter(({ owner, isTerminated }) => cluster.workloads.has(owner) && !isTerminated)) {
    if (pod.containerError?.crashed === undefined && findCrashLoop(pod, cluster.index) === null) continue
    const otherRevisionPods = pods.filter(({ owner, parent }) => owner === pod.owner && parent !== pod.parent)
    if (otherRevisionPods.length === 0) return 'only'
    if (!pod.isPending && otherRevisionPods.every(({ isPending }) => isPending)) return 'previous'
  }
  return undefined
}

/** Returns how long a pod has been ready without a restart. The kubelet's lease supplies the time by the same clock. */
function computeSteadyMs(
  { machine, isReady, changedAt, startedAt }: AppPod,
  { index }: ClusterState,
): number {
  const now = index.nodes.get(machine ?? '')?.renewedAt ?? 0
  return isReady ? Math.max(0, now - Math.max(changedAt, startedAt ?? now)) : 0
}

/** Selects the objects of a manifest, and for each HelmChart in it the installation Job and the release's objects. */
function selectAppObjects(manifest: readonly AppObject[], liveObjects: readonly LiveObject[]): LiveObject[] {
  const keys = new Set(manifest.map((object) => toIndexKey(object.kind, object)))
  const releases = new Set<string>()
  for (const { metadata, spec } of liveObjects.filter(
    ({ kind, key }) => kind === 'HelmChart' && keys.has(key),
  )) {
    const namespace = spec.targetNamespace || metadata.namespace
    const job = helmJobKey(metadata)
    releases.add(`${namespace}/${metadata.name}`)
    keys.add(job)

    if (
      liveObjects.some(
        ({ key, status }) => key === job && findCondition(status.conditions, 'Complete', 'True'),
      )
    ) {
      continue
    }
    // Helm's hook objects have no annotation that names their release. While the Helm job runs, treat every install or
    // upgrade hook in the release's namespace as part of this app.
    for (const { key, metadata: other } of liveObjects) {
      if (other.namespace === namespace && /install|upgrade/.test(other.annotations['helm.sh/hook'] ?? '')) {
        keys.add(key)
      }
    }
  }

  return liveObjects.filter(
    ({ key, metadata: { annotations } }) =>
      keys.has(key) ||
      releases.has(
        `${annotations['meta.helm.sh/release-namespace']}/${annotations['meta.helm.sh/release-name']}`,
      ),
  )
}

function notReadyReason(object: LiveObject, cluster: ClusterState): string | null {
  const { index, workloads, health, events, undeployed } = cluster
  const { kind, key, metadata, spec, status } = object

  const isThisObject = (other: { namespace: string; name: string }): boolean =>
    fullName(other) === fullName(metadata)

  const condition = (type: string) => findCondition(status.conditions, type, 'True')
  switch (kind) {
    case 'HelmChart':
      return undeployed.has(key) ? 'Helm has not deployed its release' : null
    case 'Job':
      if (condition('Complete') || spec.suspend) return null
      return (
        cluster.jobFailures.find((failure) => toIndexKey(failure.kind, failure) === key)?.reason ??
        'it has not completed'
      )
    case 'Pod':
      return condition('Ready') || status.phase === 'Succeeded' ? null : 'it is not ready'
    case 'PersistentVolumeClaim': {
      const event = events.findLast(({ involvedObject }) => involvedObject.uid === metadata.uid)
      // A claim that waits for its first pod, such as the pod of a CronJob, does not delay the app.
      const isUsable = status.phase === 'Bound' || event?.reason === 'WaitForFirstConsumer'
      return isUsable ? null : (event?.message ?? 'it has no volume')
    }
    case 'Service': {
      const service = index.snapshot.services.find(isThisObject)
      if (service?.type !== 'LoadBalancer' || service.addresses.length > 0) return null
      return 'the load balancer has assigned no address (with k3s, each port can serve one Service, and Traefik uses 80 and 443)'
    }
    case 'Ingress':
      return ingressNotReadyReason(isThisObject, index)
    default: {
      // Ready pods of the previous version must not count as success.
      const workload = workloads.get(key)
      const updating = workload?.isUpdating ? (workload.failure ?? 'its updated pods are not ready') : null
      return health.get(key)?.why ?? updating
    }
  }
}

function ingressNotReadyReason(
  isThisIngress: (other: { namespace: string; name: string }) => boolean,
  index: WorkloadIndex,
): string | null {
  const group = listIngressGroups(index).find(({ ingresses }) => ingresses.some(isThisIngress))
  if (!group?.isControllerKnown) return null
  if (group.controllers.length === 0) {
    return (
      traefikInstallation(index, group.className) ??
      `the cluster has no Ingress controller for the class ${group.className ?? '(default)'}`
    )
  }

  // Find the Ingress controller's LoadBalancer Services. The Ingress is unreachable until one of them has an
  // address.
  const balancers = index.snapshot.services.filter(
    (service) =>
      service.type === 'LoadBalancer' &&
      index.workloadsBehind(service).some((workload) => group.controllers.includes(workload)),
  )
  return balancers.length > 0 && balancers.every(({ addresses }) => addresses.length === 0)
    ? 'the load balancer of its Ingress controller has no address yet'
    : null
}

function podBlockers({ isReady, sandboxError, containerError, failure }: AppPod): Blocker[] {
  if (containerError !== null) return [containerError]
  const reason = sandboxError ?? failure
  return isReady || reason === null ? [] : [{ reason }]
}
