/** Defines the interface through which the API handlers access the daemon. */

import type { Digest } from '../../core/base/ids.ts'
import type { DeepReadonly } from '../../core/base/inferred.ts'
import type { ClusterGeneration } from '../../core/generations/generation.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import type { OsRelease } from '../../core/plan/os.ts'
import type { ClusterHealth } from '../../core/status/health.ts'
import type { HistoryEntry, StatusDocument } from '../../core/status/status.ts'
import type { LogEvent } from '../base/log/log.ts'
import type { QueryPeer } from '../net/rpc/peers.ts'
import type { ApiIssuer } from './request-schemas.ts'
import type { AnswerOf, RequestOf } from './routes.ts'
import type { BoundRoute } from './routing.ts'

export type PlanSettings = Readonly<Omit<AnswerOf<'settings'>, 'apiVersion'>>
export type StoredFileAnswer = AnswerOf<'takeFile'>
export type ImageRequest = DeepReadonly<RequestOf<'image'>>
export type ImageAnswer = AnswerOf<'image'>

/** The daemon state and operations that the API handlers use to build responses. */
export interface DaemonParts {
  status(): StatusDocument
  history(): readonly HistoryEntry[]
  settings(): PlanSettings | null
  networkToken(): AnswerOf<'networkToken'>
  subscribe(listener: (event: LogEvent) => void): () => void
  metrics(): Promise<string>
  traffic(): Promise<Readonly<AnswerOf<'traffic'>>>
  image(request: ImageRequest, signal: AbortSignal): Promise<ImageAnswer>
  imageProgress(source: string): Promise<string | null>
  checkImageSize(
    image: Pick<OsRelease['images'][number], 'digest' | 'size' | 'arch'>,
  ): Promise<AnswerOf<'checkImageSize'>>
  imageWarnings(target: OsRelease): Promise<readonly string[]>
  health(): Promise<ClusterHealth>
  /** Submits a cluster command. Resolves within a bounded time, once the command is committed or has failed. */
  order(command: Command, issuer: ApiIssuer): Promise<CommandAnswer>
  cancelGuardedCommand(lockId: number): void
  endGuardedCommand(process: string, code: number): void
  readonly askPeer: QueryPeer
  featureRoutes(): readonly BoundRoute[]
  recover(generationId: Digest, operator: ClusterGeneration['operator']): Promise<CommandAnswer>
}
