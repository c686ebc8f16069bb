import type { ShutdownHold, ShutdownRecord, Uptime } from '../../core/shutdown/order.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import type { WriteLog } from '../base/log/log.ts'
import type { KubernetesApi } from '../distribution/kubernetes/api.ts'
import type { InquiryRouter } from '../observe/inquiry/inquiry-router.ts'
import type { PowerSwitch } from './power-off.ts'

/** What a shutdown needs of its daemon. */
export interface ShutdownMachine {
  status(): StatusDocument
  uptime(): Uptime
  readonly ask: InquiryRouter['ask']
  /** This server's Kubernetes. */
  withApi<T>(use: (api: KubernetesApi) => Promise<T>): Promise<T>
  /** @returns its name */
  backUp(): Promise<string>
  keep(record: ShutdownRecord): Promise<void>
  readonly power: PowerSwitch
  onHold(hold: ShutdownHold): void
  readonly log: WriteLog
}
