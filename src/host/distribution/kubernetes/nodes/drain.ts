/**
 * Drains this machine's Node before a reboot, and uncordons it afterwards. An annotation marks muster's own cordon, so
 * that an operator's cordon is never removed.
 *
 * The kubelet's credentials are sufficient: the Node authorizer and NodeRestriction let a kubelet cordon its own Node,
 * and list and evict its own pods.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { DistributionOrder, KubernetesOrder } from '../../../../core/plan/orders.ts'
import type { WriteLog } from '../../../base/log/log.ts'
import { DrainError, type NodeDrainer, PodsRemainError } from '../../node-drainer.ts'
import { type KubernetesApi, KubernetesApiError, type KubernetesNode, versionPrecondition } from '../api.ts'
import type { Distro } from '../distro.ts'
import { isDrainable } from '../pods.ts'
import type { Pod } from '../schemas.ts'

export const CORDONED = 'muster.dev/cordoned'

export interface DrainOptions {
  connect(): Promise<KubernetesApi | null>
  /** Returns this machine's Node name, or null if it has no Node. Throws KubernetesApiError while that is unknown. */
  name(): string | null
  /** How long to wait for evicted pods to terminate. With 0, the Node is only cordoned. */
  readonly timeoutMs: number
  /** Whether this is the only Node. Eviction is then skipped, because a disruption budget could block it forever. */
  isAlone?(): boolean
  readonly log: WriteLog
  readonly pauseMs?: number
}

/** The delay before retrying a refused eviction, which is the same as in `kubectl drain`. */
const REFUSED_MS = 5_000
/** How often a drain checks whether the evicted pods have terminated. A longer interval would delay the reboot. */
const LEAVING_MS = 1_000
/** The minimum time for which a drain keeps trying to reach the API server, even with a drain timeout of 0. */
const REACH_MS = 60_000
const SHOWN = 4

export function localDrainer(
  { kubeletApi, hasNode }: Pick<Distro, 'kubeletApi' | 'hasNode'>,
  { order: orderOf, isAlone }: { order(): DistributionOrder | null; isAlone(): boolean },
  { drainTimeoutMs, log }: { readonly drainTimeoutMs: number; log: DrainOptions['log'] },
): NodeDrainer {
  const order = (): KubernetesOrder | null => {
    const latest = orderOf()
    if (latest === null)
      throw new KubernetesApiError(
        'MUSTER_E_KUBERNETES_UNREACHABLE',
        'muster has not yet determined whether this machine runs Kubernetes',
        null,
      )
    if (latest.kind !== 'k3s' && latest.kind !== 'k0s') return null
    return latest.action !== 'stop' && hasNode(latest) ? latest : null
  }
  return nodeDrainer({
    connect: async () => {
      const latest = order()
      return latest === null ? null : kubeletApi(latest)
    },
    name: () => order()?.self.name ?? null,
    timeoutMs: drainTimeoutMs,
    isAlone,
    log,
  })
}

export function nodeDrainer(options: DrainOptions): NodeDrainer {
  const { connect, name, log } = options

  const withNode = async <T>(
    use: (api: KubernetesApi, node: KubernetesNode) => Promise<T>,
  ): Promise<T | null> => {
    const own = name()
    if (own === null) return null
    const api = await connect()
    if (api === null) return null
    try {
      const node = await api.node(own)
      return node === null ? null : await use(api, node)
    } finally {
      api.close()
    }
  }

  return {
    drain: async (signal) => {
      const deadline = performance.now() + Math.max(options.timeoutMs, REACH_MS)
      const leaveBy = performance.now() + options.timeoutMs
      const refusals = new Map<string, string>()
      let lastError = ''
      for (;;) {
        signal.throwIfAborted()
        try {
          const left = await withNode(async (api, node) => {
            await cordon(api, node, log)
            return options.timeoutMs === 0 || options.isAlone?.()
              ? []
              : await evictAll(api, node.name, refusals)
          })
          if (left === null) {
            log('info', 'drain.nothing', { why: 'this machine has no Kubernetes Node' })
            return false
          }
          lastError = ''
          if (left.length === 0) return true
          if (performance.now() >= leaveBy) throw podsRemainError(left, refusals, options.timeoutMs)
          log('debug', 'drain.waiting', { pods: left.length })
        } catch (error) {
          if (!(error instanceof KubernetesApiError)) throw error
          lastError = error.message
        }
        if (lastError !== '' && performance.now() >= deadline) throw unreachable(lastError)
        await sleep(
          options.pauseMs ?? (refusals.size > 0 || lastError !== '' ? REFUSED_MS : LEAVING_MS),
          undefined,
          { signal },
        )
      }
    },
    uncordon: async () => {
      await withNode(async (api, node) => {
        if (!(CORDONED in node.annotations)) return
        await api.patchNode(node.name, {
          metadata: { annotations: { [CORDONED]: null }, ...versionPrecondition(node) },
          spec: { unschedulable: null },
        })
        log('info', 'drain.uncordoned', { node: node.name })
      })
    },
  }
}

async function cordon(api: KubernetesApi, node: KubernetesNode, log: DrainOptions['log']): Promise<void> {
  if (node.isCordoned) return
  await api.patchNode(node.name, {
    metadata: { annotations: { [CORDONED]: 'for a reboot' }, ...versionPrecondition(node) },
    spec: { unschedulable: true },
  })
  log('info', 'drain.cordoned', { node: node.name })
}

async function evictAll(
  api: KubernetesApi,
  node: string,
  refusals: Map<string, string>,
): Promise<readonly Pod[]> {
  const left = (await api.pods(node)).filter(isDrainable)
  refusals.clear()
  for (const pod of left) {
    if (pod.isTerminating) continue
    const refusal = await api.evict(pod.metadata)
    if (refusal !== null) refusals.set(pod.metadata.uid, refusal)
  }
  return left
}

function podsRemainError(
  left: readonly Pod[],
  refusals: ReadonlyMap<string, string>,
  timeoutMs: number,
): DrainError {
  const names = left.slice(0, SHOWN).map(({ metadata: { namespace, name } }) => `${namespace}/${name}`)
  const more = left.length > SHOWN ? ` and ${left.length - SHOWN} more` : ''
  const why =
    left.flatMap((pod) => refusals.get(pod.metadata.uid) ?? [])[0] ?? 'they need more time to terminate'
  return new PodsRemainError(
    `${names.join(', ')}${more} could not be evicted within ${Math.round(timeoutMs / 1_000)} s: ${why}`,
    'run replicas on other machines, correct the pods’ PodDisruptionBudget, or increase os.drain_timeout',
  )
}

const unreachable = (lastError: string): DrainError =>
  new DrainError(
    `could not cordon or drain this machine through the API server: ${lastError}`,
    'check with `muster status` whether Kubernetes is ready on this machine',
  )
