/**
 * Withdraws a stalled machine's pods from their Services, or restores them (core/failover/stalled-pods.ts). No pod is
 * deleted. When the kubelet is back, it marks its pods as ready again.
 */
import { type StalledPod, stalledPodAction } from '../../../core/failover/stalled-pods.ts'
import { INGRESS_CONTROLLER_NAMES } from '../../../core/kubernetes/ingress-controllers.ts'
import type { FailoverSpec } from '../../../core/plan/specs.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { ApiRequester } from '../kubernetes/objects.ts'
import { listPods } from '../kubernetes/pods.ts'
import type { Pod } from '../kubernetes/schemas.ts'
import { disableEndpoints, readEndpointSlices, serviceEndpointsOf } from './endpoints.ts'
import { isMarkedNotReady, markNotReady, markReady } from './pod-readiness.ts'

const WITHDRAWN_MESSAGE =
  'muster: Kubernetes does not respond on this machine, so this pod has outdated routes.'

export async function updateStalledPods(
  api: ApiRequester,
  name: string,
  spec: Pick<FailoverSpec, 'stalled' | 'lost'>,
  log: WriteLog,
): Promise<void> {
  const [pods, slices] = await Promise.all([
    listPods(api, { fieldSelector: `spec.nodeName=${name}` }),
    readEndpointSlices(api),
  ])
  const endpoints = serviceEndpointsOf(slices)
  const withdrawnPods = new Set<string>()

  for (const pod of pods.filter(({ isTerminating }) => !isTerminating)) {
    const action = stalledPodAction(describePod(pod), endpoints, spec)
    if (action === 'withdraw') withdrawnPods.add(pod.metadata.uid)
    if (action === 'leave' || (action === 'withdraw' && !pod.isReady)) continue

    await (action === 'withdraw' ? markNotReady(api, pod, WITHDRAWN_MESSAGE) : markReady(api, pod))
    const fields = { name, pod: `${pod.metadata.namespace}/${pod.metadata.name}` }
    log('warn', action === 'withdraw' ? 'failover.pod-withdrawn' : 'failover.pod-restored', fields)
  }

  // Do not wait for the EndpointSlice controller. If it ran in the hung k3s, it takes 15 s to move.
  const sparedPods = new Set(endpoints.map(({ podUid }) => podUid)).difference(withdrawnPods)
  for (const slice of slices) await disableEndpoints(api, slice, name, sparedPods)
}

function describePod(pod: Pod): StalledPod {
  const { uid, labels } = pod.metadata
  const isIngress = INGRESS_CONTROLLER_NAMES.includes(labels['app.kubernetes.io/name'] ?? '')
  const kind = pod.controller?.kind === 'ReplicaSet' ? 'replica' : 'other'
  const unreadyState = isMarkedNotReady(pod, WITHDRAWN_MESSAGE) ? 'withdrawn' : 'not-ready'

  return {
    uid,
    node: pod.spec.nodeName,
    kind: isIngress ? 'ingress' : kind,
    state: pod.isReady ? 'ready' : unreadyState,
  }
}
