/** Decides whether a running k3s or k0s must be restarted, and returns the reason. */
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { OWN_FAILOVER_MS } from '../../timing.ts'
import type { StartContext } from '../distro.ts'
import type { InstalledProgram } from '../program/program.ts'
import type { LastStart } from './last-start.ts'

export interface DesiredStart extends StartContext {
  readonly started: Omit<LastStart, 'k3s' | 'artefacts' | 'before'>
  /**
   * Hashes of settings that differ from the desired settings only in whether the running version is pinned. k3s or k0s
   * needs no restart if it was started with any of these settings.
   */
  readonly alike: readonly string[]
}

interface Found {
  readonly started: LastStart | null
  readonly authority: string | null
  readonly hasLog: boolean
  /** The time since the node was last ready, or Infinity if it has not been ready since k3s or k0s started. */
  readonly sinceReadyMs: number
  readonly isCutOff: boolean
  readonly hasStalePods: boolean
  answers(address: string): boolean
}

export function restartReason(
  order: KubernetesOrder,
  { started: wanted, target, alike }: DesiredStart,
  program: InstalledProgram | null,
  { started, authority, hasLog, sinceReadyMs, isCutOff, hasStalePods, answers }: Found,
): string | null {
  if (started !== null && started.role !== order.role) return 'its role has changed'
  if (order.role === 'agent' && started?.name != null && started.name !== order.self.name) {
    return 'its name has changed'
  }
  // Restart an agent if the cluster's CA has changed, because the agent reads the CA only at startup. The CA changes
  // when another cluster's backup is restored.
  if (
    order.role === 'agent' &&
    authority !== null &&
    order.clusterId !== null &&
    authority !== order.clusterId
  ) {
    return 'the cluster has a different CA'
  }
  if (program === null) return null
  if (order.role === 'agent' && hasStalePods) return 'the datastore was restored or rebuilt'
  if (order.role === 'agent' && isCutOff) return 'its pod network is lost'
  // An agent that ran the servers' version in place of its own follows them as soon as they are upgraded.
  const isSubstituteOutdated = started?.isSubstitute === true && started.k3s !== program.version
  if (order.role === 'agent' && isSubstituteOutdated) return 'the servers run another version now'
  if (started?.revision === order.revision) {
    // Restart a node that stays unready if it should now join through a different, reachable server. A node that has
    // never joined only retries the server address that it was started with.
    const isElsewhere = target !== null && started.target !== target && answers(target)
    // A server with an external database never has an etcd log, although it has joined.
    const hasJoined = order.settings.external ? order.action === 'run' : hasLog
    const isStuck = (order.role === 'agent' || !hasJoined) && sinceReadyMs >= OWN_FAILOVER_MS
    return isElsewhere && isStuck ? 'it connects through another server now' : null
  }
  const isSame =
    started !== null && [wanted.digest, ...alike].includes(started.digest) && started.k3s === program.version
  return isSame ? null : 'its settings have changed'
}
