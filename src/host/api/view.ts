/** What the daemon gives the API. */
import type { Digest } from '../../core/base/ids.ts'
import type { DeepReadonly } from '../../core/base/inferred.ts'
import type { ClusterGeneration } from '../../core/generations/generation.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import type { ClusterHealth } from '../../core/status/health.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { Backups } from '../../features/backups/backups.ts'
import type { ShutdownProgress } from '../../features/shutdown/core/stages.ts'
import type { PowerRequests } from '../../features/shutdown/power-requests.ts'
import type { LogEvent } from '../base/log/log.ts'
import type { InquiryRouter } from '../net/rpc/peers.ts'
import type { CommandIssuer } from '../state/core-driver.ts'
import type { DaemonHandlers } from './handlers.ts'
import type { AnswerOf, RequestOf } from './routes.ts'

export type DaemonView = DaemonParts & DaemonHandlers

export type PlanSettings = Readonly<Omit<AnswerOf<'settings'>, 'apiVersion'>>
export type TakenFile = AnswerOf<'takeFile'>
export type ImageRequest = DeepReadonly<RequestOf<'image'>>
export type ImageAnswer = AnswerOf<'image'>

/** What handlers.ts and the servers make their answers of. */
export interface DaemonParts {
  status(): StatusDocument
  history(): readonly HistoryEntry[]
  settings(): PlanSettings | null
  networkToken(): AnswerOf<'networkToken'>
  subscribe(listener: (event: LogEvent) => void): () => void
  metrics(): Promise<string>
  traffic(): Promise<Readonly<AnswerOf<'traffic'>>>
  image(wanted: ImageRequest, signal: AbortSignal): Promise<ImageAnswer>
  health(): Promise<ClusterHealth>
  apps(withObjects: boolean, checked?: string): Promise<Readonly<AnswerOf<'apps'>>>
  applyAgain(app: RequestOf<'applyAgain'>): Promise<boolean>
  hasLeftovers(app: string): Promise<boolean>
  readonly backups: Pick<Backups, 'list' | 'save' | 'open'>
  /** Resolves in bounded time, when it is in the plan or will not be. */
  order(command: Command, by: CommandIssuer): Promise<CommandAnswer>
  /** An answer is a refusal. */
  beginShutdown(request: RequestOf<'shutdown'>): CommandAnswer | AsyncIterable<ShutdownProgress>
  readonly prepareResetOf: PowerRequests['prepareReset']
  cancelGuardedCommand(attempt: number): void
  endGuardedCommand(process: string, code: number): void
  readonly inquire: InquiryRouter['ask']
  recover(era: Digest, operator: ClusterGeneration['operator']): Promise<CommandAnswer>
}
