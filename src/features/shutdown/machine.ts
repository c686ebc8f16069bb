/** Defines what a shutdown needs from the daemon, so that tests can replace it. */

import type { NodeId } from '../../core/base/ids.ts'
import type { Plan } from '../../core/plan/plan.ts'
import type {
  ShutdownHold,
  ShutdownRecord,
  ShutdownRequestMessage,
  Uptime,
} from '../../core/shutdown/request.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { KubernetesApi } from '../../host/distribution/kubernetes/api.ts'
import type { ShutdownReport } from './core/stages.ts'
import type { PowerSwitch } from './power-off.ts'

export interface ShutdownMachine extends Pick<FeatureContext, 'status' | 'members' | 'clock' | 'log'> {
  readonly id: NodeId
  plan(): Plan | null
  uptime(): Uptime
  /** Sends a shutdown request to a member, or only polls its progress if `request` is null. Returns null on failure. */
  call(
    id: NodeId,
    request: ShutdownRequestMessage | null,
    signal: AbortSignal,
  ): Promise<ShutdownReport | null>
  /** Runs a function with a client of this server's Kubernetes API. */
  withApi<T>(use: (api: KubernetesApi) => Promise<T>): Promise<T>
  /** Saves a datastore backup, and returns its name. */
  backUp(): Promise<string>
  saveRecord(record: ShutdownRecord): Promise<void>
  readonly power: PowerSwitch
  /** Tells the core to suspend failover, server replacement and rollouts, or to resume them if `hold` is null. */
  onHold(hold: ShutdownHold): void
}
