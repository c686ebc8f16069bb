/**
 * Decides which pods of stalled machines leave their Services, and which return (rule 37 of docs/protocol.md).
 *
 * An Ingress controller on a stalled machine misses every change of endpoints. Other pods reach Services through the
 * machine's kube-proxy rules, which lead to dead pods once another machine has failed. Such pods are withdrawn only in
 * favour of a pod on a working machine, because outdated routes are better than none.
 */
import type { FailoverSpec } from '../plan/specs.ts'

export interface ServiceEndpoint {
  readonly service: string
  readonly node: string
  readonly podUid: string
  /** Whether the endpoint takes requests, and is not terminating. */
  readonly isServing: boolean
}

export interface StalledPod {
  readonly uid: string
  readonly node: string
  /** `replica` is a Deployment's pod, which has no identity that a client or an operator could depend on. */
  readonly kind: 'ingress' | 'replica' | 'other'
  readonly state: 'ready' | 'withdrawn' | 'not-ready'
}

export type StalledPodAction = 'withdraw' | 'restore' | 'leave'

export function stalledPodAction(
  pod: StalledPod,
  endpoints: readonly ServiceEndpoint[],
  { stalled, lost }: Pick<FailoverSpec, 'stalled' | 'lost'>,
): StalledPodAction {
  const machine = stalled.find(({ name }) => name === pod.node)
  const services = endpoints.filter(({ podUid }) => podUid === pod.uid).map(({ service }) => service)
  if (machine === undefined || services.length === 0 || pod.state === 'not-ready') return 'leave'

  const isServedWithout = (machines: readonly { readonly name: string }[]): boolean =>
    services.every((service) =>
      endpoints.some(
        (other) =>
          other.service === service &&
          other.isServing &&
          other.podUid !== pod.uid &&
          machines.every(({ name }) => name !== other.node),
      ),
    )

  if (pod.state === 'withdrawn' && !isServedWithout(lost)) return 'restore'

  const isOutdated = pod.kind === 'ingress' || (pod.kind === 'replica' && machine.hasMissedFailure)
  return isOutdated && isServedWithout([...lost, ...stalled]) ? 'withdraw' : 'leave'
}
