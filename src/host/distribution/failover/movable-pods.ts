/**
 * Decides which pods of a failed machine can be replaced immediately. The machine may only be partitioned and still run
 * its pods, so pods that have data or must not run twice are left to Kubernetes and the operator.
 */
import { LOST_NODE_TAINT } from '../../../core/kubernetes/tolerations.ts'
import { findCondition, type Pod } from '../kubernetes/schemas.ts'

export const UNREACHABLE_TAINT = 'node.kubernetes.io/unreachable'

const REPLICA_CONTROLLERS = ['ReplicaSet', 'ReplicationController']
/** The volume types that store no persistent data, plus the `name` field that every volume has. */
export const STATELESS_VOLUME_FIELDS: ReadonlySet<string> = new Set([
  'name',
  'configMap',
  'secret',
  'projected',
  'downwardAPI',
  'emptyDir',
  'image',
])
/** The `tolerationSeconds` for unreachable Nodes that Kubernetes adds to every pod by default. */
const DEFAULT_TOLERATION_SECONDS = 300

const isRunBy = (pod: Pod, kinds: readonly string[]): boolean =>
  !pod.isTerminating && !pod.isFinished && kinds.includes(pod.controller?.kind ?? '')

/** Whether the pod is a stateless replica, which can be replaced at once. */
export const mayMovePod = (pod: Pod): boolean =>
  isRunBy(pod, REPLICA_CONTROLLERS) && mayRunElsewhere(pod.spec)

/** Whether the pod can be replaced on another machine, provided that its PersistentVolumeClaims are usable there. */
export const mayMoveWithClaims = (pod: Pod): boolean =>
  isRunBy(pod, [...REPLICA_CONTROLLERS, 'StatefulSet']) &&
  mayRunElsewhere({
    ...pod.spec,
    volumes: pod.spec.volumes.filter((volume) => !volume.persistentVolumeClaim),
  })

/**
 * Whether the pod came to a failed machine in a way that the Node's taint cannot prevent: it sets `nodeName`, or it
 * tolerates the taint. Its own replacement would come back too, and each deletion would leave a Terminating pod behind.
 */
export function isPinnedReplacement({ spec, status }: Pod): boolean {
  // The kubelet adds the Ready condition when it first sees a pod, so this pod was there before the failure.
  if (findCondition(status.conditions, 'Ready') !== undefined) return false

  const bypassedScheduler = findCondition(status.conditions, 'PodScheduled') === undefined
  const toleratesTaint = spec.tolerations.some(
    ({ key, effect }) => ['', LOST_NODE_TAINT].includes(key) && ['', 'NoSchedule'].includes(effect),
  )
  return bypassedScheduler || toleratesTaint
}

export const mayRunElsewhere = (spec: Pod['spec']): boolean =>
  spec.volumes.every((volume) => Object.keys(volume).every((field) => STATELESS_VOLUME_FIELDS.has(field))) &&
  !spec.tolerations.some(isCustomToleration)

/** Whether the user has chosen how long the pod stays on an unreachable Node. An empty key or effect matches all. */
const isCustomToleration = ({
  key,
  effect,
  tolerationSeconds,
}: Pod['spec']['tolerations'][number]): boolean =>
  ['', UNREACHABLE_TAINT].includes(key) &&
  ['', 'NoExecute'].includes(effect) &&
  !(key === UNREACHABLE_TAINT && tolerationSeconds === DEFAULT_TOLERATION_SECONDS)
