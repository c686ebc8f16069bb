/**
 * Drains this machine's Node before a reboot, and uncordons it afterwards. An annotation marks muster's own cordon, so
 * that an operator's cordon is never removed.
 *
 * The kubelet's credentials are sufficient: the Node authorizer and NodeRestriction let a kubelet cordon its own Node,
 * and list and evict its own pods.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { DistributionSpec, KubernetesSpec } from '../../../../core/plan/specs.ts'
import { DrainError, type DrainGuard, type NodeDrainer } from '../../node-drainer.ts'
import { type KubernetesApi, KubernetesApiError, type KubernetesNode, versionPrecondition } from '../api.ts'
import type { Distro } from '../distro.ts'
import { type EvictionOptions, Evictions } from './evictions.ts'

export const CORDONED_ANNOTATION = 'muster.dev/cordoned'
/** Marks a Node that a shutdown cordoned. The value is `on` if the machine took part, and `absent` otherwise. */
export const SHUTDOWN_ANNOTATION = 'muster.dev/shutdown'

export interface DrainOptions extends EvictionOptions {
  connect(): Promise<KubernetesApi | null>
  /** Returns this machine's Node name, or null if it has no Node. Throws KubernetesApiError while that is unknown. */
  name(): string | null
  /** Whether this is the only Node. Eviction is then skipped, because a disruption budget could block it forever. */
  isAlone?(): boolean
  readonly pauseMs?: number
}

/** The delay before retrying a refused eviction, which is the same as in `kubectl drain`. */
const EVICTION_RETRY_DELAY_MS = 5_000
/** How often a drain checks whether the evicted pods have terminated. A longer interval would delay the reboot. */
const TERMINATION_POLL_INTERVAL_MS = 1_000
/** The minimum time for which a drain keeps trying to reach the API server, even with a drain timeout of 0. */
const API_MIN_TIMEOUT_MS = 60_000

export function localDrainer(
  { kubeletApi, hasNode }: Pick<Distro, 'kubeletApi' | 'hasNode'>,
  { order: currentSpec, isAlone }: { order(): DistributionSpec | null; isAlone(): boolean },
  {
    drainTimeoutMs,
    drainGuard,
    log,
  }: { readonly drainTimeoutMs: number; readonly drainGuard?: DrainGuard; log: DrainOptions['log'] },
): NodeDrainer {
  const specIfHasNode = (): KubernetesSpec | null => {
    const spec = currentSpec()
    if (spec === null) {
      throw new KubernetesApiError(
        'MUSTER_E_KUBERNETES_UNREACHABLE',
        'muster has not yet determined whether this machine runs Kubernetes',
        null,
      )
    }

    if (spec.kind !== 'k3s' && spec.kind !== 'k0s') return null
    return spec.action !== 'stop' && hasNode(spec) ? spec : null
  }

  return nodeDrainer({
    connect: async () => {
      const spec = specIfHasNode()
      return spec === null ? null : kubeletApi(spec)
    },
    name: () => specIfHasNode()?.self.name ?? null,
    timeoutMs: drainTimeoutMs,
    isAlone,
    guard: drainGuard,
    log,
  })
}

export function nodeDrainer(options: DrainOptions): NodeDrainer {
  const { connect, name, log } = options

  const withNode = async <T>(
    use: (api: KubernetesApi, node: KubernetesNode) => Promise<T>,
  ): Promise<T | null> => {
    const nodeName = name()
    if (nodeName === null) return null

    const api = await connect()
    if (api === null) return null
    try {
      const node = await api.node(nodeName)
      return node === null ? null : await use(api, node)
    } finally {
      api.close()
    }
  }

  return {
    drain: async (signal, onProgress) => {
      const evictions = new Evictions(options)
      let reachedAt = performance.now()
      let lastError = ''

      for (;;) {
        signal.throwIfAborted()
        try {
          const remainingPods = await withNode(async (api, node) => {
            if (!node.isCordoned) {
              evictions.forgetPods()
              await cordon(api, node, log)
            }

            const isCordonOnly = options.timeoutMs === 0 || options.isAlone?.()
            return isCordonOnly ? 0 : await evictions.runPass(api, node.name, signal)
          })
          if (remainingPods === null) {
            log('info', 'drain.nothing', { why: 'this machine has no Kubernetes Node' })
            return false
          }

          lastError = ''
          reachedAt = performance.now()
          if (remainingPods === 0) return true
          log('debug', 'drain.waiting', { pods: remainingPods })
          onProgress?.(evictions.waiting)
        } catch (error) {
          if (!(error instanceof KubernetesApiError)) throw error
          lastError = error.message
          onProgress?.(`waits for the Kubernetes API: ${lastError}`)
        }

        if (performance.now() - reachedAt >= Math.max(options.timeoutMs, API_MIN_TIMEOUT_MS)) {
          throw apiUnreachableError(lastError)
        }

        const isRetry = evictions.isBlocked || lastError !== ''
        const defaultDelayMs = isRetry ? EVICTION_RETRY_DELAY_MS : TERMINATION_POLL_INTERVAL_MS
        await sleep(options.pauseMs ?? defaultDelayMs, undefined, { signal })
      }
    },
    uncordon: async () => {
      await withNode(async (api, node) => {
        if (!(CORDONED_ANNOTATION in node.annotations)) return
        await api.patchNode(node.name, {
          metadata: { annotations: { [CORDONED_ANNOTATION]: null }, ...versionPrecondition(node) },
          spec: { unschedulable: null },
        })
        log('info', 'drain.uncordoned', { node: node.name })
      })
    },
  }
}

async function cordon(api: KubernetesApi, node: KubernetesNode, log: DrainOptions['log']): Promise<void> {
  await api.patchNode(node.name, {
    metadata: { annotations: { [CORDONED_ANNOTATION]: 'for a reboot' }, ...versionPrecondition(node) },
    spec: { unschedulable: true },
  })
  log('info', 'drain.cordoned', { node: node.name })
}

const apiUnreachableError = (lastError: string): DrainError =>
  new DrainError(
    `could not cordon or drain this machine through the API server: ${lastError}`,
    'check with `muster status` whether Kubernetes is ready on this machine',
  )
