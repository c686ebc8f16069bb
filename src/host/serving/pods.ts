/** Extracts a pod's owner, readiness and failure reason for the checks that run during a rollout. */
import type { WorkloadPod } from '../../core/serving/verdict.ts'
import { conditionOf, type Pod } from '../distribution/kubernetes/schemas.ts'

export function asWorkloadPod(pod: Pod): WorkloadPod {
  const { metadata, spec, status } = pod
  const running = status.containerStatuses.find(({ state }) => state.running)
  // Find the first container that is waiting or has terminated, and its reason. Include the termination message only
  // for a StartError, where the container runtime wrote it. In other cases it is arbitrary output of the app.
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
  // Identify a static pod by its own name, because its owner reference points to the Node.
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
