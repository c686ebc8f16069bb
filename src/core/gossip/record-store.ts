/** Stores gossip records. Two nodes compare their stores by one overall hash, or by one hash per bucket. */
import { hashOf, sortedBy } from '../base/codec.ts'
import { compareText, type Millis, type NodeId } from '../base/ids.ts'
import type { SignedRecord } from '../base/record.ts'
import type { Step } from '../base/step.ts'
import { LARGE_CLUSTER_FROM, RECORD_BUCKETS } from '../base/timing.ts'
import type { NodeState } from '../state.ts'

export interface KnownRecord {
  readonly signed: SignedRecord
  /** When this node first received this version of the peer's gossip record. */
  readonly advancedAt: Millis
  /** The hash that determines the order in which nodes propose a new cluster. It is cached for speed. */
  readonly rank: string
}

/** A hash bucket of gossip records. All nodes assign a record to the same bucket, so they can compare buckets. */
interface RecordBucket {
  readonly seqs: Map<NodeId, number>
  /** The cached hash of the gossip records, or null if it must be recomputed. */
  digest: string | null
}

export interface RecordStore {
  readonly records: Map<NodeId, KnownRecord>
  digest: string | null
  parts: readonly RecordBucket[] | null
}

export function addToBucket(store: RecordStore, rank: string, { record }: SignedRecord): void {
  if (store.parts === null) {
    if (store.records.size < LARGE_CLUSTER_FROM) return
    store.parts = Array.from({ length: RECORD_BUCKETS }, () => ({ seqs: new Map(), digest: null }))
    for (const known of store.records.values()) {
      store.parts[bucketOf(known.rank)]?.seqs.set(known.signed.record.id, known.signed.record.seq)
    }
    return
  }
  const part = store.parts[bucketOf(rank)]
  if (part === undefined) return
  part.seqs.set(record.id, record.seq)
  part.digest = null
}

export const bucketOf = (rank: string): number => Number.parseInt(rank.slice(0, 2), 16) >> 2

export const inventoryOf = (state: NodeState, parts: readonly number[] | null = null): [NodeId, number][] =>
  seqsIn(state, parts).sort(([a], [b]) => compareText(a, b))

export function seqsIn({ gossip }: NodeState, parts: readonly number[] | null): [NodeId, number][] {
  if (parts !== null && gossip.parts !== null) {
    const own = gossip.parts
    return parts.flatMap((i) => [...(own[i]?.seqs ?? [])])
  }
  const wanted = parts === null ? null : new Set(parts)
  const seqs: [NodeId, number][] = []
  for (const [id, { signed, rank }] of gossip.records) {
    if (wanted === null || wanted.has(bucketOf(rank))) seqs.push([id, signed.record.seq])
  }
  return seqs
}

export function recordsDigest(step: Step): string {
  const { gossip } = step.state
  gossip.digest ??= hashOf(
    step.crypto,
    'records',
    gossip.parts === null ? inventoryOf(step.state) : gossip.parts.map((part) => bucketDigest(step, part)),
  ).slice(0, 16)
  return gossip.digest
}

export function bucketDigest(step: Step, part: RecordBucket): string {
  part.digest ??= hashOf(
    step.crypto,
    'records',
    sortedBy(part.seqs, ([id]) => id),
  ).slice(0, 8)
  return part.digest
}
