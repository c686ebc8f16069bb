import type { Digest } from '../../core/base/ids.ts'
import type { ClusterSettings } from '../../core/base/settings.ts'
import type { Era } from '../../core/eras/era.ts'
import type { RecoverySurvey } from '../../core/eras/survey.ts'
import type { KubernetesSettings } from '../../core/kubernetes/settings.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import type { OsRelease } from '../../core/plan/os.ts'
import type { ClusterHealth } from '../../core/status/health.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { LogEvent } from '../base/log/log.ts'
import type { Backups } from '../distribution/backups/backups.ts'
import type { PeerTraffic } from '../net/mesh/wg.ts'
import type { AppReport } from '../observe/apps/app-report.ts'
import type { InquiryRouter } from '../observe/inquiry/inquiry-router.ts'
import type { Bundles } from '../os/bundles/loaded-bundles.ts'
import type { CommandIssuer, ErrandBegin } from '../state/core-driver.ts'
import type { ManifestText } from './request-schemas.ts'

export const MACHINE_COMMANDS = ['adopt', 'reset'] as const

/**
 * adopt: this disk belongs to this machine. reset: make it a new machine; the daemon stops what it runs,
 * moves its state aside, answers, and exits.
 */
export type MachineCommand = { readonly kind: (typeof MACHINE_COMMANDS)[number] }

export interface PlanSettings {
  readonly index: number
  readonly settings: ClusterSettings
  readonly before?: KubernetesSettings | null | undefined
}

export type TakenFile =
  | { readonly ok: true; readonly sha256: string }
  | { readonly ok: false; readonly message: string; readonly hint: string }

export type Kubeconfig =
  | { readonly ok: true; readonly kubeconfig: string }
  | { readonly ok: false; readonly message: string; readonly hint: string }

export interface CurrentNetworkToken {
  readonly generation: number
  /** Null: still the configured one. */
  readonly token: string | null
}

export interface ImageRequest {
  readonly source: string
  readonly architectures: readonly string[]
  readonly signature: string | null
}

export type ImageAnswer =
  | ({ readonly ok: true } & Pick<OsRelease, 'version' | 'images'>)
  | { readonly ok: false; readonly message: string; readonly hint: string }

export interface DaemonView {
  status(): StatusDocument
  history(): readonly HistoryEntry[]
  settings(): PlanSettings | null
  networkToken(): CurrentNetworkToken
  /** @param address `lan`, `mesh`, `vip`, or what else reaches a server */
  kubeconfig(address: string): Promise<Kubeconfig>
  subscribe(listener: (event: LogEvent) => void): () => void
  metrics(): Promise<string>
  traffic(): Promise<readonly PeerTraffic[]>
  image(wanted: ImageRequest, signal: AbortSignal): Promise<ImageAnswer>
  readonly bundles: Pick<Bundles, 'load' | 'get'>
  health(): Promise<ClusterHealth>
  apps(withObjects: boolean): Promise<readonly AppReport[]>
  hasLeftovers(app: string): Promise<boolean>
  takeFile(path: string): Promise<TakenFile>
  takeManifest(manifest: ManifestText): Promise<TakenFile>
  readonly backups: Pick<Backups, 'list' | 'save' | 'open'>
  command(command: MachineCommand): Promise<CommandAnswer>
  /** Resolves in bounded time, when it is in the plan or will not be. */
  order(command: Command, by: CommandIssuer): Promise<CommandAnswer>
  beginErrand(errand: ErrandBegin): Promise<CommandAnswer>
  cancelErrand(attempt: number): void
  endErrand(process: string, code: number): void
  testEvent(): Promise<CommandAnswer>
  readonly inquire: InquiryRouter['ask']
  /** @param from the node whose datastore to keep */
  survey(from: string | null, by: Pick<CommandIssuer, 'who' | 'why'>): Promise<RecoverySurvey>
  recover(era: Digest, operator: Era['operator']): Promise<CommandAnswer>
}
