/**
 * Cleans up after a failover: removes Node taints, and deletes or reattaches pods that were detached from their
 * ReplicaSet. Every server runs the cleanup, because the leader that began the failover may be gone, and the next
 * leader may have failover disabled.
 */
import { errorText } from '../../../core/base/error-text.ts'
import { isKubernetes } from '../../../core/base/settings.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { LocalControlPlane } from '../control-plane.ts'
import type { KubernetesApi } from '../kubernetes/api.ts'
import { forceDeleteHelmPods } from './helm-pods.ts'
import { untaintReturned } from './lost-taint.ts'
import { resolveReleasedPods } from './released-pods.ts'

/**
 * The poll interval while a pod on a failed machine is being replaced. It is short because, once the replacement is
 * ready, the Service sends half of its requests to the unreachable pod until muster deletes that pod.
 */
const FAST_POLL_INTERVAL_MS = 400
/** After this many polls for a replacement pod to become ready, the failover cleanup polls less often. */
const FAST_POLLS_MAX = 300
const PENDING_POLL_INTERVAL_MS = 3_000
const IDLE_POLL_INTERVAL_MS = 30_000

/** Starts the cleanup loop. `withApi` supplies a client for an API server that works. */
export function startFailoverCleanup(
  options: LocalControlPlane & { readonly log: WriteLog },
  withApi: <T>(use: (api: KubernetesApi) => Promise<T>) => Promise<T>,
): ControllerLoop {
  let waitingPolls = 0

  const isAlive = (name: string): boolean =>
    options.status().nodes.some((node) => node.name === name && node.alive)

  // A slow kubelet renews its Lease now and then, but the leader would taint its Node again.
  const isResponsive = (name: string): boolean =>
    options.status().nodes.some((node) => node.name === name && node.alive && node.unready !== 'api')

  const logError = (error: unknown): void =>
    options.log('debug', 'failover.not-ended', { message: errorText(error) })

  return new ControllerLoop({
    async reconcile() {
      if (!isKubernetes(options.distribution()?.kind ?? 'none')) return IDLE_POLL_INTERVAL_MS
      // Only servers clean up after a failover. Do not also require etcd to be reported as healthy, because that status
      // lags seconds behind an etcd leader election and would delay the cleanup.
      if (options.status().self.role !== 'server') return IDLE_POLL_INTERVAL_MS

      return await withApi(async (api) => {
        const taintedNodes = await untaintReturned(api, isResponsive)
        const { cluster, self } = options.status()
        if (cluster.leader === self.id) {
          for (const name of taintedNodes) await forceDeleteHelmPods(api, name).catch(logError)
        }

        const waitingPods = await resolveReleasedPods(
          api,
          (node) => isAlive(node) && !taintedNodes.includes(node),
        )
        waitingPolls = waitingPods === 0 ? 0 : waitingPolls + 1
        if (waitingPods > 0 && waitingPolls < FAST_POLLS_MAX) return FAST_POLL_INTERVAL_MS
        return waitingPods + taintedNodes.length > 0 ? PENDING_POLL_INTERVAL_MS : IDLE_POLL_INTERVAL_MS
      })
    },
    onError(error, failures) {
      logError(error)
      return failures === 1 ? FAST_POLL_INTERVAL_MS : PENDING_POLL_INTERVAL_MS
    },
  })
}
