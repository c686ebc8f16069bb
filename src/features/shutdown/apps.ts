/**
 * Stops the apps for a cluster shutdown, and starts them again afterwards. All Nodes are cordoned before any pod is
 * deleted, so that replacement pods stay Pending. The cordoned Nodes are annotated, so that any server can uncordon
 * them later, even if the cluster is restored from a backup that was taken during the shutdown.
 */
import * as z from 'zod'
import type { KubernetesApi, KubernetesNode } from '../../host/distribution/kubernetes/api.ts'
import { CORDONED_ANNOTATION, SHUTDOWN_ANNOTATION } from '../../host/distribution/kubernetes/nodes/drain.ts'
import { type ApiRequester, listObjects } from '../../host/distribution/kubernetes/objects.ts'
import { claimsOf, deletePod, isDrainable, mapPods } from '../../host/distribution/kubernetes/pods.ts'
import { readVolumes } from '../../host/observe/health/read-workloads.ts'

const ADMISSION_API = '/apis/admissionregistration.k8s.io/v1'
const webhooksSchema = z.object({
  webhooks: z
    .array(z.object({ clientConfig: z.object({ service: z.object({ namespace: z.string() }).nullish() }) }))
    .nullish(),
})

/**
 * Returns the namespaces whose pods keep running during a cluster shutdown. kube-system is included, because apps need
 * DNS and storage while they stop. Namespaces with an admission webhook are included, because Kubernetes may reject
 * requests while the webhook is down, including the requests that are needed to restart it.
 */
async function systemNamespaces(api: KubernetesApi): Promise<Set<string>> {
  const lists = await Promise.all(
    ['validating', 'mutating'].map((kind) =>
      listObjects(api, `${ADMISSION_API}/${kind}webhookconfigurations`, webhooksSchema),
    ),
  )
  const hooks = lists.flat().flatMap(({ webhooks }) => webhooks ?? [])
  return new Set([
    'kube-system',
    ...hooks.flatMap(({ clientConfig }) => clientConfig.service?.namespace ?? []),
  ])
}

/**
 * Cordons the Nodes and deletes the app pods. Call it repeatedly until nothing is left. Pods are deleted instead of
 * evicted, because a PodDisruptionBudget would block an eviction.
 * @param stoppingMachines the names of the machines that are shutting down; only their pods are deleted
 * @param podsToStop the UIDs of the pods to stop; pass an empty set, which the first call fills
 * @returns the pods that still run or, once there are none, the volumes that are still attached
 */
export async function stopApps(
  api: KubernetesApi,
  stoppingMachines: readonly string[],
  podsToStop: Set<string>,
): Promise<string[]> {
  const nodes = await api.nodes()
  // Skip Nodes that an operator or a drain has cordoned, so that they stay cordoned after the restart.
  await Promise.all(
    nodes
      .filter(({ isCordoned }) => !isCordoned)
      .map(({ name }) =>
        api.patchNode(name, {
          metadata: {
            annotations: { [SHUTDOWN_ANNOTATION]: stoppingMachines.includes(name) ? 'on' : 'absent' },
          },
          spec: { unschedulable: true },
        }),
      ),
  )

  const sparedNamespaces = await systemNamespaces(api)
  const readyNodes = nodes.filter(({ name, ready }) => ready && stoppingMachines.includes(name))
  const pods = (await Promise.all(readyNodes.map(({ name }) => api.pods(name))))
    .flat()
    .filter((pod) => isDrainable(pod) && !sparedNamespaces.has(pod.metadata.namespace))

  // Stop only the pods that existed at the first call. A pod that tolerates cordoned Nodes is replaced immediately, so
  // waiting for its replacements to stop would never end.
  if (podsToStop.size === 0) for (const pod of pods) podsToStop.add(pod.metadata.uid)
  const remainingPods = pods.filter((pod) => podsToStop.has(pod.metadata.uid))
  await Promise.all(
    remainingPods
      .filter((pod) => !pod.isTerminating)
      .map((pod) => deletePod(api, pod.metadata, { anyUid: true })),
  )

  if (remainingPods.length > 0) {
    return remainingPods.map(
      ({ metadata, spec }) => `the pod ${metadata.namespace}/${metadata.name} on ${spec.nodeName}`,
    )
  }
  return await volumesToDetach(
    api,
    readyNodes.map(({ name }) => name),
  )
}

export const nodesCordonedByShutdown = async (api: KubernetesApi): Promise<KubernetesNode[]> =>
  (await api.nodes()).filter(({ annotations }) => SHUTDOWN_ANNOTATION in annotations)

/** Uncordons the Nodes after a shutdown. A Node that muster has also cordoned for a drain stays cordoned. */
export async function startApps(
  api: KubernetesApi,
  nodesToUncordon: readonly KubernetesNode[],
): Promise<void> {
  await Promise.all(
    nodesToUncordon.map(({ name, annotations }) =>
      api.patchNode(name, {
        metadata: { annotations: { [SHUTDOWN_ANNOTATION]: null } },
        ...(CORDONED_ANNOTATION in annotations ? {} : { spec: { unschedulable: null } }),
      }),
    ),
  )
}

const attachmentSchema = z.object({
  spec: z.object({ nodeName: z.string(), source: z.object({ persistentVolumeName: z.string().optional() }) }),
})

/**
 * Lets a shutdown wait until volumes are detached. Storage such as Longhorn detaches a volume a few seconds after its
 * pod has stopped, and would mark the replicas as failed if their machines powered off before that.
 *
 * Names the volumes that are still attached to these machines, except those that a running pod uses.
 */
export async function volumesToDetach(api: ApiRequester, machines: readonly string[]): Promise<string[]> {
  const attachments = await listObjects(api, '/apis/storage.k8s.io/v1/volumeattachments', attachmentSchema)
  const attached = attachments.filter(({ spec }) => machines.includes(spec.nodeName))
  if (attached.length === 0) return []

  const claims = new Map((await readVolumes(api)).map(({ name, claim }) => [name, claim]))
  const mounted = await mapPods(api, {}, (pod) =>
    pod.status.phase === 'Running' ? claimsOf(pod).map((claim) => `${pod.spec.nodeName} ${claim}`) : [],
  )
  const claimsInUse = new Set(mounted.flat())
  return attached
    .filter(
      ({ spec }) =>
        !claimsInUse.has(`${spec.nodeName} ${claims.get(spec.source.persistentVolumeName ?? '')}`),
    )
    .map(({ spec }) => `a volume on ${spec.nodeName}`)
}
