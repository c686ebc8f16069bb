/** Decides whether a running k3s or k0s must be restarted, and returns the reason. */
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { SWITCH_SERVER_AFTER_MS } from '../../timing.ts'
import type { InstalledBinary } from '../binary/binary.ts'
import type { StartContext } from '../distro.ts'
import type { LastStart } from './last-start.ts'

export interface DesiredStart extends StartContext {
  readonly started: Omit<LastStart, 'k3s' | 'artefacts' | 'before'>
  /**
   * Hashes of settings that differ from the desired settings only in whether the running version is pinned. k3s or k0s
   * needs no restart if it was started with any of these settings.
   */
  readonly equivalentDigests: readonly string[]
}

interface RunningState {
  readonly lastStart: LastStart | null
  /** The hash of the cluster CA with which this agent was last started, or null if none is recorded. */
  readonly authority: string | null
  /** Whether etcd has a write-ahead log on this machine, which means that it has started here before. */
  readonly hasLog: boolean
  /** The time since the node was last ready, or Infinity if it has not been ready since k3s or k0s started. */
  readonly sinceReadyMs: number
  /** Whether this machine's pod network is lost. */
  readonly isCutOff: boolean
  readonly hasStalePods: boolean
  isReachable(address: string): boolean
}

export function restartReason(
  spec: KubernetesSpec,
  { started: desired, target, equivalentDigests }: DesiredStart,
  binary: InstalledBinary | null,
  { lastStart, authority, hasLog, sinceReadyMs, isCutOff, hasStalePods, isReachable }: RunningState,
): string | null {
  if (lastStart !== null && lastStart.role !== spec.role) return 'its role has changed'
  if (spec.role === 'agent' && lastStart?.name != null && lastStart.name !== spec.self.name) {
    return 'its name has changed'
  }

  // Restart an agent if the cluster's CA has changed, because the agent reads the CA only at startup. The CA changes
  // when another cluster's backup is restored.
  if (
    spec.role === 'agent' &&
    authority !== null &&
    spec.clusterId !== null &&
    authority !== spec.clusterId
  ) {
    return 'the cluster has a different CA'
  }

  if (binary === null) return null
  if (spec.role === 'agent' && hasStalePods) return 'the datastore was restored or rebuilt'
  if (spec.role === 'agent' && isCutOff) return 'its pod network is lost'

  // An agent that ran the servers' version in place of its own follows them as soon as they are upgraded.
  const isSubstituteOutdated = lastStart?.isSubstitute === true && lastStart.k3s !== binary.version
  if (spec.role === 'agent' && isSubstituteOutdated) return 'the servers run another version now'

  if (lastStart?.revision === spec.revision) {
    // Restart a node that stays unready if it should now join through a different, reachable server. A node that has
    // never joined only retries the server address that it was started with.
    const hasBetterServer = target !== null && lastStart.target !== target && isReachable(target)
    // A server with an external database never has an etcd log, although it has joined.
    const hasJoined = spec.settings.external ? spec.action === 'run' : hasLog
    const isStuck = (spec.role === 'agent' || !hasJoined) && sinceReadyMs >= SWITCH_SERVER_AFTER_MS
    return hasBetterServer && isStuck ? 'it connects through another server now' : null
  }

  const isSame =
    lastStart !== null &&
    [desired.digest, ...equivalentDigests].includes(lastStart.digest) &&
    lastStart.k3s === binary.version
  return isSame ? null : 'its settings have changed'
}
