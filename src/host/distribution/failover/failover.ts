/**
 * Runs the failover of the machines that the leader considers lost (core/failover/lost-machines.ts): marks them as
 * failed in Kubernetes, and repeats that until the leader's request expires.
 */

import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { FailoverOrder } from '../../../core/plan/orders.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { type LocalControlPlane, parseKubeconfig } from '../control-plane.ts'
import { connectKubernetes } from '../kubernetes/api.ts'
import { serverUrl } from '../kubernetes/paths.ts'
import type { ReadReplicatedVolumes } from '../kubernetes/replicated-volumes.ts'
import { startFailoverCleanup } from './aftercare.ts'
import { markAsFailed } from './mark-failed.ts'

export interface Failover {
  apply(order: FailoverOrder): void
  problems(): HostProblem[]
  stop(): Promise<void>
}

/**
 * The delay before a failed failover is retried. It is short, because client requests fail in the meantime. The first
 * attempts often fail because etcd is electing a leader, which takes 5 to 10 s in k3s.
 */
const RETRY_MS = 200
/** How many times a failover is retried quickly, to outlast an etcd election. Later retries are slower and warn. */
const FAST_RETRIES_MAX = 20
/**
 * How often a failed machine is marked as failed in Kubernetes again. Since the last time, new pods may have been
 * scheduled on the machine, or a controller with a stale cache may have undone muster's changes.
 */
const REPEAT_MS = 5_000
const IDLE_MS = 3_600_000

export function startFailover(
  options: LocalControlPlane & { log: WriteLog; replicatedVolumes: ReadReplicatedVolumes },
): Failover {
  const { log } = options
  const aftercare = startFailoverCleanup(options)
  let order: FailoverOrder | null = null
  let marked = new Set<string>()
  let failures = 0
  let lastError = ''
  const lostNow = (): FailoverOrder['lost'] =>
    order !== null && performance.now() < order.until ? order.lost : []

  const reconcile = async (): Promise<number> => {
    if (order === null || lostNow().length === 0) return IDLE_MS
    const { server, credentials } = parseKubeconfig(await options.kubeconfig())
    const servers = [server, ...order.otherServers.map(serverUrl)]
    const api = connectKubernetes(servers[failures % servers.length] ?? server, credentials)
    try {
      const results = await Promise.allSettled(
        lostNow().map(async (machine) => {
          const { name } = machine
          await markAsFailed(api, machine, marked.has(name), options.replicatedVolumes)
          if (!marked.has(name)) log('warn', 'failover.told', { name })
          marked.add(name)
        }),
      )
      for (const result of results) if (result.status === 'rejected') throw result.reason
    } finally {
      api.close()
      aftercare.wake()
    }
    failures = 0
    return REPEAT_MS
  }

  const loop = new ControllerLoop({
    reconcile,
    onError: (error) => {
      failures += 1
      lastError = errorText(error)
      log('debug', 'failover.retry', { message: lastError })
      return failures < FAST_RETRIES_MAX ? RETRY_MS : REPEAT_MS
    },
  })

  return {
    apply(next) {
      const before = new Set(lostNow().map(({ name }) => name))
      order = next
      marked = new Set(next.lost.flatMap(({ name }) => (marked.has(name) ? name : [])))
      if (next.lost.every(({ name }) => before.has(name))) return
      failures = 0
      loop.wake()
    },
    problems() {
      const names = lostNow().flatMap(({ name }) => (marked.has(name) ? [] : name))
      if (names.length === 0 || failures < FAST_RETRIES_MAX) return []
      return [
        {
          code: 'failover.not-told',
          severity: 'warning',
          message: `cannot mark ${names.join(', ')} as failed in Kubernetes, so traffic is still routed to unreachable pods: ${lastError}`,
          hint: 'muster keeps trying; `muster status` shows whether the datastore is healthy',
        },
      ]
    },
    stop: async () => void (await Promise.all([loop.stop(), aftercare.stop()])),
  }
}
