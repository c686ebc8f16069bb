/** The Deployment controller, the garbage collector and the scheduler, for pods with SHELL_IMAGE. */
import { randomBytes } from 'node:crypto'
import { terminatePod } from '../eviction.ts'
import { CLAIMS, DEPLOYMENTS, NODES, type Objects, PODS, VOLUMES } from '../objects.ts'
import {
  Claim,
  isBound,
  isReady,
  isTerminating,
  matching,
  Node,
  nodeOf,
  ShellDeployment,
  ShellPod,
  usesClaim,
  Volume,
} from './schemas.ts'
import { patch, reconcileStorage, SELECTED_NODE, type Workloads } from './storage.ts'

/** Runs each controller once. A concurrent change ends the round with a conflict, and the next round sees the change. */
export async function reconcileWorkloads(objects: Objects): Promise<void> {
  const deployments = matching(ShellDeployment, await objects.list(DEPLOYMENTS, ''))
  const pods = matching(ShellPod, await objects.list(PODS, ''))
  // The claims are read last, so that a new volume never looks as if its claim had been deleted.
  const volumes = matching(Volume, await objects.list(VOLUMES, ''))
  const claims = matching(Claim, await objects.list(CLAIMS, ''))
  if ([deployments, pods, volumes, claims].every(({ length }) => length === 0)) return
  const nodes = matching(Node, await objects.list(NODES, ''))
  const workloads: Workloads = { objects, pods, volumes, claims, nodes }

  await reconcileStorage(workloads)
  for (const deployment of deployments) await scale(deployment, workloads)
  for (const pod of pods) {
    const { namespace, name, ownerReferences } = pod.metadata
    const isOrphan = ownerReferences.some(
      ({ uid }) => !deployments.some(({ metadata }) => metadata.uid === uid),
    )
    const hasNode = nodes.some(({ metadata }) => metadata.name === pod.spec.nodeName)
    if (isOrphan && !isTerminating(pod)) await terminatePod(objects, namespace, name)
    else if (pod.spec.nodeName === '') await schedule(pod, workloads)
    else if (!hasNode) await objects.delete(PODS, namespace, name)
  }
}

/** Replaces a terminating pod at once, as a ReplicaSet does. A change of the template replaces no pods. */
async function scale({ metadata, spec }: ShellDeployment, { objects, pods }: Workloads): Promise<void> {
  const { namespace, name, uid } = metadata
  const active = pods.filter((pod) => pod.metadata.ownerReferences[0]?.uid === uid && !isTerminating(pod))

  for (const pod of active.slice(spec.replicas)) await terminatePod(objects, namespace, pod.metadata.name)
  if (active.length < spec.replicas) {
    const owner = { apiVersion: 'apps/v1', kind: 'ReplicaSet', name: `${name}-1`, uid, controller: true }
    const podName = `${owner.name}-${randomBytes(3).toString('hex')}`
    await objects.create(PODS, namespace, {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { ...spec.template.metadata, name: podName, ownerReferences: [owner] },
      spec: spec.template.spec,
      status: { phase: 'Pending' },
    })
  }

  const status = {
    observedGeneration: 1,
    replicas: active.length,
    updatedReplicas: active.length,
    readyReplicas: active.filter(isReady).length,
  }
  await objects.change(DEPLOYMENTS, namespace, name, (old) => ({ ...old, status }))
}

/** Binds the pod to a node that has all its volumes. A claim without a volume first gets one on that node. */
async function schedule(pod: ShellPod, { objects, claims, volumes, nodes }: Workloads): Promise<void> {
  const used = claims.filter((claim) => usesClaim(pod, claim) && !isTerminating(claim))
  if (used.length < pod.spec.volumes.length || pod.spec.schedulingGates.length > 0) return

  const unbound = used.filter(({ spec }) => spec.volumeName === '')
  const hasVolume = (node: string, claim: Claim): boolean =>
    unbound.includes(claim) || volumes.some((volume) => isBound(claim, volume) && nodeOf(volume) === node)
  const fitting = nodes
    .filter(isSchedulable)
    .map(({ metadata }) => metadata.name)
    .filter((node) => used.every((claim) => hasVolume(node, claim)))
  const nodeName = fitting[Number.parseInt(pod.metadata.uid, 16) % fitting.length]
  if (nodeName === undefined) return

  if (unbound.length === 0) await patch(objects, PODS, pod, { spec: { nodeName } })
  for (const claim of unbound.filter(({ metadata }) => !(SELECTED_NODE in metadata.annotations)))
    await patch(objects, CLAIMS, claim, { metadata: { annotations: { [SELECTED_NODE]: nodeName } } })
}

const isSchedulable = (node: Node): boolean =>
  isReady(node) &&
  !node.spec.unschedulable &&
  (node.spec.taints ?? []).every(({ effect }) => effect === 'PreferNoSchedule')
