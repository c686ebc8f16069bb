/** Defines the dependencies and the progress report of a download. */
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
  /** Lists the other admitted, unrevoked members. Files are exchanged only with these members. */
  members(): readonly ContentMember[]
  /** Whether the peer is a cluster member. This must be fast, because it is called for every chunk sent. */
  isMember(peer: NodeId): boolean
  /** Whether the peer may download Kubernetes manifests. Only servers may, because manifests can contain Secrets. */
  mayHaveManifests(peer: NodeId): boolean
}

interface ContentMember {
  readonly id: NodeId
  readonly alive: boolean
  /** Whether the member is at another site, so that the connection to it may be slow. */
  readonly isFar?: boolean
}

export interface Progress {
  readonly bytes: number
  readonly size: number | null
  /** How many bytes came from the origin URL, and how many from peers. */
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
  readonly rateLimit: ByteRateLimit
  /** The index of blocks that exist locally, which peers do not need to send. */
  readonly localBlocks: BlockIndex | null
  network(): ContentNetwork | null
  freeDiskSpace(): Promise<void>
  onProgress(progress: Progress): void
}
