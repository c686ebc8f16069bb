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
  /**
   * Sends a shutdown request to a member, or only polls its progress if `order` is null. Returns
   * null if the call fails.
   */
  call(id: NodeId, order: ShutdownRequestMessage | null, ending: AbortSignal): Promise<ShutdownReport | null>
  /** Runs a function with a client of this server's Kubernetes API. */
  withApi<T>(use: (api: KubernetesApi) => Promise<T>): Promise<T>
  /** Saves a datastore backup, and returns its name. */
  backUp(): Promise<string>
  saveRecord(record: ShutdownRecord): Promise<void>
  readonly power: PowerSwitch
  onHold(hold: ShutdownHold): void
}
