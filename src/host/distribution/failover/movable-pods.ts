/**
 * Which pods of a lost machine may start elsewhere at once. The machine may only be cut off, so its pods may still
 * run: whatever must not run twice, or has data, is left to Kubernetes and to people.
 */
import type { Pod } from '../kubernetes/schemas.ts'

export const UNREACHABLE = 'node.kubernetes.io/unreachable'

const REPLACING = ['ReplicaSet', 'ReplicationController']
/** The fields of a volume that holds nothing for longer than its pod lives. */
const WITHOUT_DATA: ReadonlySet<string> = new Set([
  'name',
  'configMap',
  'secret',
  'projected',
  'downwardAPI',
  'emptyDir',
  'image',
])
/** Kubernetes gives this toleration to every pod that has none of its own. */
const DEFAULT_SECONDS = 300

const isRunBy = (pod: Pod, kinds: readonly string[]): boolean =>
  !pod.isTerminating && !pod.isFinished && kinds.includes(pod.controller?.kind ?? '')

export const mayMove = (pod: Pod): boolean => isRunBy(pod, REPLACING) && mayRunElsewhere(pod.spec)

/** If its claims can come along. */
export const mayMoveWithClaims = (pod: Pod): boolean =>
  isRunBy(pod, [...REPLACING, 'StatefulSet']) &&
  mayRunElsewhere({ ...pod.spec, volumes: pod.spec.volumes.filter((one) => !one.persistentVolumeClaim) })

export const mayRunElsewhere = (spec: Pod['spec']): boolean =>
  spec.volumes.every((volume) => Object.keys(volume).every((field) => WITHOUT_DATA.has(field))) &&
  !spec.tolerations.some(isOwnToleration)

const isOwnToleration = ({ key, effect, tolerationSeconds }: Pod['spec']['tolerations'][number]): boolean =>
  ['', UNREACHABLE].includes(key) &&
  ['', 'NoExecute'].includes(effect) &&
  !(key === UNREACHABLE && tolerationSeconds === DEFAULT_SECONDS)
