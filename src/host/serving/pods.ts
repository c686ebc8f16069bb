/** Summarises a pod for the serving checks. */
import type { WorkloadPod } from '../../core/serving/verdict.ts'
import { conditionOf, type Pod } from '../distribution/kubernetes/schemas.ts'

export function asWorkloadPod(pod: Pod): WorkloadPod {
  const { metadata, spec, status } = pod
  const running = status.containerStatuses.find(({ state }) => state.running)
  // Except after a StartError, a termination message is the app's own output, and is not shown.
  const [stopped = status] = status.containerStatuses.flatMap(
    ({ state: { waiting, terminated: end } }) =>
      waiting ?? (end ? { reason: end.reason, message: end.reason === 'StartError' ? end.message : '' } : []),
  )
  const reason = [
    stopped.reason,
    stopped.message,
    conditionOf(status.conditions, 'PodScheduled')?.message,
  ].filter(Boolean)
  const readyAt = Date.parse(conditionOf(status.conditions, 'ContainersReady')?.lastTransitionTime ?? '')
  // The owner of a static pod is its Node.
  const owner = metadata.ownerReferences.find(({ kind }) => kind !== 'Node') ?? metadata
  return {
    owner: `${metadata.namespace}/${owner.name}`,
    isScheduled: spec.nodeName !== '',
    isReady: pod.isReady,
    container: running?.containerID.replace(/^.*\/\//, '') ?? null,
    startupMs: readyAt - Date.parse(running?.state.running?.startedAt ?? '') || 0,
    reason:
      reason.join(': ').slice(0, 300) ||
      (running ? 'its readiness probe has not passed' : 'it has not started'),
  }
}
