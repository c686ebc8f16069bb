/** Sets a pod's Ready condition in place of its kubelet. A working kubelet overwrites the condition within 10 s. */
import { type ApiRequester, patchObject } from '../kubernetes/objects.ts'
import { podPath } from '../kubernetes/pods.ts'
import { findCondition, type Pod } from '../kubernetes/schemas.ts'

export const kubernetesTimestamp = (): string => `${new Date().toISOString().slice(0, 19)}Z`

export async function markNotReady(api: ApiRequester, pod: Pod, message: string): Promise<void> {
  if (pod.isReady) await patchReadyCondition(api, pod, 'False', message)
}

/** Whether `markNotReady` with this message was the last to change the pod's readiness. */
export const isMarkedNotReady = (pod: Pod, message: string): boolean =>
  findCondition(pod.status.conditions, 'Ready', 'False')?.message === message

export const markReady = (api: ApiRequester, pod: Pod): Promise<void> =>
  patchReadyCondition(api, pod, 'True', '')

async function patchReadyCondition(
  api: ApiRequester,
  pod: Pod,
  status: 'True' | 'False',
  message: string,
): Promise<void> {
  const lastTransitionTime = kubernetesTimestamp()
  const conditions = pod.status.conditions.map((condition) =>
    condition.type === 'Ready' ? { ...condition, status, message, lastTransitionTime } : condition,
  )
  await patchObject(api, `${podPath(pod.metadata)}/status`, pod, { status: { conditions } })
}
