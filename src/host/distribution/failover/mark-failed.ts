/**
 * Tells Kubernetes that a machine is lost. Each step may be repeated, and none keeps Kubernetes from what it does by
 * itself a minute later.
 *
 * The controllers may have run on that very machine, and then take a quarter of a minute to move. So muster takes
 * the pods out of their Services itself, and frees the controllers' leases.
 *
 * The last pods of a Service stay in it. No other could take their requests, and only the kubelet would put them
 * back, which after a cable fault of 12 s may take a minute.
 */
import type { LostMachine } from '../../../core/plan/orders.ts'
import { nodePath } from '../kubernetes/api.ts'
import { patchObject, type Requests, readObject } from '../kubernetes/objects.ts'
import { deletePod, listPods, podPath } from '../kubernetes/pods.ts'
import type { ReadReplicatedVolumes } from '../kubernetes/replicated-volumes.ts'
import {
  conditionOf,
  leaseSchema,
  type NodeObject,
  nodeSchema,
  type Pod,
  podSchema,
} from '../kubernetes/schemas.ts'
import { lastPodsOn, leaveSlice, readSlices } from './endpoints.ts'
import { hasReportedSince, taintAsLost } from './lost-taint.ts'
import { mayMove, UNREACHABLE } from './movable-pods.ts'
import { replacePod } from './released-pods.ts'
import { moveReplicatedPods } from './replicated-pods.ts'

const MESSAGE = 'muster: most servers reach neither the daemon nor the kubelet of this machine.'

/** @param isAgain Kubernetes has been told. If the kubelet has reported since, it lives, and is right. */
export async function giveUp(
  api: Requests,
  machine: LostMachine,
  isAgain: boolean,
  readVolumes: ReadReplicatedVolumes = async () => [],
): Promise<void> {
  const node = await readObject(api, nodePath(machine.name), nodeSchema)
  // A controller of k0s may have no Node.
  if (node === null) return await freeLeases(api, machine)
  if (isAgain && (await hasReportedSince(api, node))) return
  const tainting = taintAsLost(api, node)
  await all([freeLeases(api, machine), tainting, emptyNode(api, node, tainting, readVolumes)])
}

/** Like Promise.all, but nothing goes on behind the caller's back after a failure. */
async function all(steps: readonly Promise<unknown>[]): Promise<void> {
  await Promise.allSettled(steps)
  await Promise.all(steps)
}

async function emptyNode(
  api: Requests,
  node: NodeObject,
  tainting: Promise<void>,
  readVolumes: ReadReplicatedVolumes,
): Promise<void> {
  const { name } = node.metadata
  const hasKubernetesNoticed = node.spec.taints.some(({ key }) => key === UNREACHABLE)
  const [pods, slices] = await Promise.all([
    listPods(api, { fieldSelector: `spec.nodeName=${name}` }),
    readSlices(api),
  ])
  const last = lastPodsOn(name, slices)
  const isLast = ({ metadata }: Pod): boolean => last.has(metadata.uid)
  const marking = all(pods.filter((pod) => !isLast(pod)).map((pod) => retire(api, pod)))
  // A step waits for those before it, but not for their success: a webhook whose pod has died may refuse one.
  await all([
    marking,
    moveReplicatedPods(api, name, hasKubernetesNoticed ? pods : [], readVolumes),
    // From a pod that is ready, the controller would put its endpoint back.
    Promise.allSettled([marking]).then(() => all(slices.map((slice) => leaveSlice(api, slice, name, last)))),
    // Without the taint, the new pods may be placed on the lost machine.
    Promise.allSettled([marking, tainting]).then(() =>
      all(pods.filter(mayMove).map((pod) => replacePod(api, pod, isLast(pod)))),
    ),
  ])
}

const ENDS_WHEN_LOST = 'muster.dev/end-when-lost'

/**
 * An operator asks a pod that is only not ready, and CloudNativePG's waited 30 s for that answer. So one that says so is
 * deleted first. Its object stays until the kubelet has ended it, so nothing starts on its data meanwhile.
 */
async function retire(api: Requests, pod: Pod): Promise<void> {
  const { annotations, deletionTimestamp } = pod.metadata
  if (annotations[ENDS_WHEN_LOST] !== 'true' || deletionTimestamp != null) return await markNotReady(api, pod)
  await deletePod(api, pod.metadata)
  const ending = await readObject(api, podPath(pod.metadata), podSchema)
  if (ending?.metadata.uid === pod.metadata.uid) await markNotReady(api, ending)
}

async function markNotReady(api: Requests, pod: Pod): Promise<void> {
  const ready = conditionOf(pod.status.conditions, 'Ready', 'True')
  if (ready === undefined) return
  const lastTransitionTime = `${new Date().toISOString().slice(0, 19)}Z`
  const conditions = pod.status.conditions.map((one) =>
    one === ready ? { ...one, status: 'False', message: MESSAGE, lastTransitionTime } : one,
  )
  await patchObject(api, `${podPath(pod.metadata)}/status`, pod, { status: { conditions } })
}

const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases'
const CONTROLLERS = ['kube-controller-manager', 'kube-scheduler']

/**
 * Another server takes a lease without a holder at its next try. A holder that lives would end its whole k3s, so
 * the name must be beyond doubt. It is the host name and a random part: `rack-1_5c2f…`.
 */
async function freeLeases(api: Requests, { hostName }: LostMachine): Promise<void> {
  if (hostName === null) return
  await all(
    CONTROLLERS.map(async (name) => {
      const lease = await readObject(api, `${LEASES}/${name}`, leaseSchema)
      const holder = /^([^._]+)(?:\.[^_]*)?_[^_]+$/.exec(lease?.spec.holderIdentity ?? '')?.[1]?.toLowerCase()
      if (lease !== null && holder === hostName)
        await patchObject(api, `${LEASES}/${name}`, lease, { spec: { holderIdentity: '' } })
    }),
  )
}
