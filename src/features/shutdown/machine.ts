import type { NodeId } from '../../core/base/ids.ts'
import type { Plan } from '../../core/plan/plan.ts'
import type { ShutdownHold, ShutdownOrder, ShutdownRecord, Uptime } from '../../core/shutdown/order.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import type { KubernetesApi } from '../../host/distribution/kubernetes/api.ts'
import type { ShutdownReport } from './core/stages.ts'
import type { PowerSwitch } from './power-off.ts'

/** What a shutdown needs of its daemon. */
export interface ShutdownMachine {
  readonly id: NodeId
  /** Says who is a member, and who a server. The status only says how they are. */
  plan(): Plan | null
  status(): StatusDocument
  uptime(): Uptime
  /** Sends the order to a member, or only polls the member if the order is null. Returns null if the call fails. */
  call(id: NodeId, order: ShutdownOrder | null, ending: AbortSignal): Promise<ShutdownReport | null>
  /** This server's Kubernetes. */
  withApi<T>(use: (api: KubernetesApi) => Promise<T>): Promise<T>
  /** @returns its name */
  backUp(): Promise<string>
  keep(record: ShutdownRecord): Promise<void>
  readonly power: PowerSwitch
  onHold(hold: ShutdownHold): void
  readonly log: WriteLog
}
