/**
 * Kubernetes' volume binder and claim protection, and the local-path provisioner, for STORAGE_CLASS. See
 * pkg/controller/volume/persistentvolume/pv_controller.go in Kubernetes.
 */
import { CLAIMS, Kube, KubeError, merge, type Objects, PODS, type ResourceKind, VOLUMES } from '../objects.ts'
import {
  type Claim,
  isTerminating,
  type Node,
  nodeOf,
  SHELL_IMAGE,
  type ShellPod,
  STORAGE_CLASS,
  usesClaim,
  type Volume,
} from './schemas.ts'

export const SELECTED_NODE = 'volume.kubernetes.io/selected-node'
const PROVISIONED_BY = 'pv.kubernetes.io/provisioned-by'
const PROTECTION = 'kubernetes.io/pvc-protection'
const DIRECTORY = '/var/lib/rancher/k3s/storage'

/** The objects as they were at the start of a round. */
export interface Workloads {
  readonly objects: Objects
  readonly pods: readonly ShellPod[]
  readonly claims: readonly Claim[]
  readonly volumes: readonly Volume[]
  readonly nodes: readonly Node[]
}

export async function reconcileStorage(workloads: Workloads): Promise<void> {
  for (const claim of workloads.claims) await reconcileClaim(claim, workloads)
  for (const volume of workloads.volumes) await reconcileVolume(volume, workloads)
}

/** Applies a merge patch, unless the object has changed since it was read. */
export async function patch(
  objects: Objects,
  kind: ResourceKind,
  { metadata: { namespace, name, resourceVersion } }: ShellPod | Claim | Volume,
  change: object,
): Promise<void> {
  await objects.change(kind, namespace, name, (old) => {
    if (old.metadata.resourceVersion !== resourceVersion)
      throw new KubeError(409, 'Conflict', `the object has been modified: ${kind.plural} "${name}"`)
    return Kube.parse(merge(old, change))
  })
}

/** A reference without a UID reserves the volume for any claim with that name. */
const refersTo = ({ spec: { claimRef } }: Volume, { metadata }: Claim): boolean =>
  claimRef?.namespace === metadata.namespace &&
  claimRef.name === metadata.name &&
  (claimRef.uid ?? metadata.uid) === metadata.uid

async function reconcileClaim(claim: Claim, workloads: Workloads): Promise<void> {
  const { objects, pods, volumes } = workloads
  const { metadata, spec, status } = claim
  const update = (change: object): Promise<void> => patch(objects, CLAIMS, claim, change)

  const isInUse = pods.some((pod) => pod.spec.nodeName !== '' && usesClaim(pod, claim))
  const isProtected = metadata.finalizers.includes(PROTECTION)
  if (!isProtected && !isTerminating(claim))
    return update({ metadata: { finalizers: [...metadata.finalizers, PROTECTION] } })
  if (isProtected && isTerminating(claim) && !isInUse)
    return update({ metadata: { finalizers: metadata.finalizers.filter((name) => name !== PROTECTION) } })

  const volume = volumes.find((each) =>
    spec.volumeName === ''
      ? refersTo(each, claim)
      : each.metadata.name === spec.volumeName && (each.spec.claimRef === undefined || refersTo(each, claim)),
  )
  if (volume === undefined) {
    if (status.phase === undefined) return update({ status: { phase: 'Pending' } })
    if (status.phase === 'Bound') return update({ status: { phase: 'Lost' } })
    return spec.volumeName === '' ? provision(claim, workloads) : undefined
  }

  if (volume.spec.claimRef?.uid === undefined || volume.status.phase !== 'Bound') {
    const claimRef = { namespace: metadata.namespace, name: metadata.name, uid: metadata.uid }
    await patch(objects, VOLUMES, volume, { spec: { claimRef }, status: { phase: 'Bound' } })
  }
  if (status.phase !== 'Bound')
    await update({ spec: { volumeName: volume.metadata.name }, status: { phase: 'Bound' } })
}

async function provision(claim: Claim, workloads: Workloads): Promise<void> {
  const { namespace, name, uid, annotations } = claim.metadata
  const node = annotations[SELECTED_NODE]
  if (node === undefined || isTerminating(claim)) return
  if (!hasNode(workloads, node))
    return patch(workloads.objects, CLAIMS, claim, { metadata: { annotations: { [SELECTED_NODE]: null } } })

  const path = `${DIRECTORY}/pvc-${uid}_${namespace}_${name}`
  if (!(await runHelper(`create-pvc-${uid}`, node, ['mkdir', '-p', path], workloads))) return

  const term = { matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'In', values: [node] }] }
  await workloads.objects.create(VOLUMES, '', {
    apiVersion: 'v1',
    kind: 'PersistentVolume',
    metadata: {
      name: `pvc-${uid}`,
      annotations: {
        [PROVISIONED_BY]: 'rancher.io/local-path',
        'local.path.provisioner/selected-node': node,
      },
    },
    spec: {
      accessModes: ['ReadWriteOnce'],
      capacity: { storage: '1Gi' },
      storageClassName: STORAGE_CLASS,
      persistentVolumeReclaimPolicy: 'Delete',
      claimRef: { namespace, name, uid },
      local: { path },
      nodeAffinity: { required: { nodeSelectorTerms: [term] } },
    },
  })
}

/** Releases a volume whose claim is gone, and then deletes the volume with its data if its policy says so. */
async function reconcileVolume(volume: Volume, workloads: Workloads): Promise<void> {
  const { objects, claims } = workloads
  const { metadata, spec, status } = volume
  if (spec.claimRef?.uid === undefined || claims.some((claim) => refersTo(volume, claim))) return
  if (status.phase !== 'Released') return patch(objects, VOLUMES, volume, { status: { phase: 'Released' } })
  if (spec.persistentVolumeReclaimPolicy !== 'Delete' || !(PROVISIONED_BY in metadata.annotations)) return

  const node = nodeOf(volume) ?? ''
  const command = ['rm', '-rf', spec.local.path]
  if (!hasNode(workloads, node) || (await runHelper(`delete-${metadata.name}`, node, command, workloads)))
    await objects.delete(VOLUMES, '', metadata.name)
}

const hasNode = ({ nodes }: Workloads, node: string): boolean =>
  nodes.some(({ metadata }) => metadata.name === node)

/** Runs a command on a node over several rounds, and returns true in the round that sees it succeed. */
async function runHelper(
  task: string,
  nodeName: string,
  command: readonly string[],
  { objects, pods }: Workloads,
): Promise<boolean> {
  const name = `helper-pod-${task}`
  const phase = pods.find(({ metadata }) => metadata.name === name)?.status.phase
  if (phase === undefined) {
    await objects.create(PODS, 'kube-system', {
      metadata: { name },
      spec: {
        nodeName,
        restartPolicy: 'Never',
        containers: [{ name: 'helper', image: SHELL_IMAGE, command }],
      },
      status: { phase: 'Pending' },
    })
  }
  if (phase === 'Succeeded' || phase === 'Failed') await objects.delete(PODS, 'kube-system', name)
  return phase === 'Succeeded'
}
