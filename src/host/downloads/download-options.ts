import type { NodeId } from '../../core/base/ids.ts'
import type { WriteLog } from '../base/log/log.ts'
import type { Streams } from '../net/p2p/streams/streams.ts'
import type { BlockIndex } from './blocks/block-index.ts'
import type { ByteRateLimit } from './byte-rate-limit.ts'
import type { ContentError } from './errors.ts'
import type { OriginOptions } from './origin.ts'
import type { ContentStore } from './store.ts'

export interface ContentNetwork {
  readonly id: NodeId
  connected(): readonly NodeId[]
  readonly streams: Streams
  /** Admitted and not revoked, without this node. Only they are served and asked. */
  members(): readonly ContentMember[]
  /** Called for every slice that a peer receives. */
  isMember(peer: NodeId): boolean
  mayHaveManifests(peer: NodeId): boolean
}

interface ContentMember {
  readonly id: NodeId
  readonly alive: boolean
  /** It may be behind a slow line. */
  readonly isFar?: boolean
}

export interface Progress {
  readonly bytes: number
  readonly size: number | null
  readonly from: { readonly origin: number; readonly peers: number }
  readonly problem: ContentError | null
}

export interface LogAndCount {
  readonly log: WriteLog
  count(name: string, labels?: Readonly<Record<string, string>>): void
}

export interface DownloadOptions extends LogAndCount {
  readonly store: ContentStore
  readonly origin: OriginOptions
  readonly pace: ByteRateLimit
  /** Members need not send these blocks. */
  readonly known: BlockIndex | null
  network(): ContentNetwork | null
  makeRoom(): Promise<void>
  onProgress(progress: Progress): void
}
