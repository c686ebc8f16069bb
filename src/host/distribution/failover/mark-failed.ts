/**
 * Marks a machine as failed in Kubernetes. Every step is idempotent, and none interferes with Kubernetes' own handling
 * of the failure a minute later.
 *
 * If the controllers ran on the failed machine, they take 15 s to move. muster therefore removes the machine's pods
 * from their Services itself, and releases the controllers' leader election leases.
 *
 * A Service's last pods stay in the Service. No other pod could take their requests, and only the kubelet would mark
 * them ready again, which can take a minute after a network outage of 12 s.
 */
import type { LostMachine } from '../../../core/plan/specs.ts'
import { nodePath } from '../kubernetes/api.ts'
import { type ApiRequester, patchObject, readObject } from '../kubernetes/objects.ts'
import { claimsOf, deletePod, listPods, podPath } from '../kubernetes/pods.ts'
import type { ReadReplicatedVolumes } from '../kubernetes/replicated-volumes.ts'
import { leaseSchema, type NodeObject, nodeSchema, type Pod, podSchema } from '../kubernetes/schemas.ts'
import { disableEndpoints, lastServingPodsOn, readEndpointSlices } from './endpoints.ts'
import { hasHeartbeatSinceTaint, taintAsLost } from './lost-taint.ts'
import { isPinnedReplacement, mayMovePod, mayMoveWithClaims, UNREACHABLE_TAINT } from './movable-pods.ts'
import { markNotReady } from './pod-readiness.ts'
import { replacePod } from './released-pods.ts'

const LOST_MESSAGE = 'muster: most servers reach neither the daemon nor the kubelet of this machine.'
const REMOVED_MESSAGE = 'muster: the Node of this pod is being deleted.'

/**
 * Marks the machine as failed in Kubernetes. A repeated call (`isRepeat`) does nothing if the machine's kubelet has
 * renewed its Lease since the Node was tainted.
 */
export async function markAsFailed(
  api: ApiRequester,
  machine: LostMachine,
  isRepeat: boolean,
  readVolumes: ReadReplicatedVolumes,
): Promise<void> {
  const node = await readObject(api, nodePath(machine.name), nodeSchema)
  // The failed machine has no Node if it is a k0s controller without a kubelet. It then has no pods to fail over, so
  // only release its leader election leases.
  if (node === null) return await releaseLeases(api, machine)
  if (isRepeat && (await hasHeartbeatSinceTaint(api, node))) return

  const tainting = taintAsLost(api, node, 'failed')
  await settleAll([releaseLeases(api, machine), tainting, failOverPods(api, node, tainting, readVolumes)])
}

/** Works like Promise.all, but waits for every promise to settle before it rejects. */
async function settleAll(steps: readonly Promise<unknown>[]): Promise<void> {
  await Promise.allSettled(steps)
  await Promise.all(steps)
}

async function failOverPods(
  api: ApiRequester,
  node: NodeObject,
  tainting: Promise<void>,
  readVolumes: ReadReplicatedVolumes,
): Promise<void> {
  const { name } = node.metadata
  const hasKubernetesNoticed = node.spec.taints.some(({ key }) => key === UNREACHABLE_TAINT)
  const [listedPods, slices] = await Promise.all([
    listPods(api, { fieldSelector: `spec.nodeName=${name}` }),
    readEndpointSlices(api),
  ])
  const pods = listedPods.filter((pod) => !isPinnedReplacement(pod))

  const lastServingPods = lastServingPodsOn(name, slices)
  const isLastServing = ({ metadata }: Pod): boolean => lastServingPods.has(metadata.uid)
  const marking = settleAll(
    pods.filter((pod) => !isLastServing(pod)).map((pod) => takePodOutOfService(api, pod)),
  )

  // Run every failover step even if another step fails. An admission webhook that ran on the failed machine can make
  // the API server reject some of the requests, while the others still succeed.
  await settleAll([
    marking,
    moveReplicatedPods(api, name, hasKubernetesNoticed ? pods : [], readVolumes),
    // Mark pods as not ready first, or the EndpointSlice controller would restore their endpoints.
    Promise.allSettled([marking]).then(() =>
      settleAll(slices.map((slice) => disableEndpoints(api, slice, name, lastServingPods))),
    ),
    // Replace the failed machine's pods only after tainting its Node, or the new pods could be scheduled there too.
    Promise.allSettled([marking, tainting]).then(() =>
      settleAll(pods.filter(mayMovePod).map((pod) => replacePod(api, pod, isLastServing(pod)))),
    ),
  ])
}

/**
 * Takes all pods of a removed machine out of their Services, and replaces those without data. Kubernetes collects the
 * pods of a deleted Node only after about a minute. The machine may still run them, so none is deleted by force.
 */
export async function withdrawPods(api: ApiRequester, name: string): Promise<void> {
  const [pods, slices] = await Promise.all([
    listPods(api, { fieldSelector: `spec.nodeName=${name}` }),
    readEndpointSlices(api),
  ])

  const marking = settleAll(pods.map((pod) => markNotReady(api, pod, REMOVED_MESSAGE)))
  // Mark pods as not ready first, or the EndpointSlice controller would restore their endpoints.
  await Promise.allSettled([marking])
  await settleAll([
    marking,
    ...slices.map((slice) => disableEndpoints(api, slice, name, new Set())),
    ...pods.filter(mayMovePod).map((pod) => deletePod(api, pod.metadata)),
  ])
}

const END_WHEN_LOST_ANNOTATION = 'muster.dev/end-when-lost'

/**
 * Marks a pod as not ready. A pod annotated `end-when-lost` is also deleted, because operators such as CloudNativePG
 * would otherwise wait 30 s for the pod to respond. Its data is safe, because the deleted pod stays Terminating until
 * the kubelet has stopped it.
 */
async function takePodOutOfService(api: ApiRequester, pod: Pod): Promise<void> {
  const { annotations, deletionTimestamp } = pod.metadata
  if (annotations[END_WHEN_LOST_ANNOTATION] !== 'true' || deletionTimestamp != null) {
    return await markNotReady(api, pod, LOST_MESSAGE)
  }

  await deletePod(api, pod.metadata)
  const terminatingPod = await readObject(api, podPath(pod.metadata), podSchema)
  if (terminatingPod?.metadata.uid === pod.metadata.uid) await markNotReady(api, terminatingPod, LOST_MESSAGE)
}

const LEASES_PATH = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases'
const CONTROLLER_LEASES = ['kube-controller-manager', 'kube-scheduler']

/**
 * Releases the leader election leases that the failed machine holds, so that another server acquires them at once. A
 * lease is released only if its holder identity (`rack-1_5c2f…`) has exactly the failed machine's host name. Releasing
 * a healthy server's lease by mistake would make k3s exit on that server.
 */
async function releaseLeases(api: ApiRequester, { hostName }: LostMachine): Promise<void> {
  if (hostName === null) return

  await settleAll(
    CONTROLLER_LEASES.map(async (name) => {
      const lease = await readObject(api, `${LEASES_PATH}/${name}`, leaseSchema)
      const holder = /^([^._]+)(?:\.[^_]*)?_[^_]+$/.exec(lease?.spec.holderIdentity ?? '')?.[1]?.toLowerCase()
      if (lease !== null && holder === hostName) {
        await patchObject(api, `${LEASES_PATH}/${name}`, lease, { spec: { holderIdentity: '' } })
      }
    }),
  )
}

/** Deletes the pods whose volumes all have a healthy replica on another machine, so that they restart elsewhere. */
async function moveReplicatedPods(
  api: ApiRequester,
  machine: string,
  pods: readonly Pod[],
  readVolumes: ReadReplicatedVolumes,
): Promise<void> {
  const candidates = pods.filter((pod) => claimsOf(pod).length > 0 && mayMoveWithClaims(pod))
  if (candidates.length === 0) return

  const volumesElsewhere = (await readVolumes(api)).filter(({ good }) =>
    good.some((name) => name !== machine),
  )
  const movableClaims = new Set(volumesElsewhere.map(({ claim }) => claim))

  // Use a grace period of 1 s instead of 0, because Longhorn releases a pod's volume only if it sees the pod in the
  // Terminating state.
  for (const pod of candidates.filter((candidate) =>
    claimsOf(candidate).every((claim) => movableClaims.has(claim)),
  )) {
    await deletePod(api, pod.metadata, { gracePeriodSeconds: 1 })
  }
}
