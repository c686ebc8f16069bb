/** Stores gossip records. Two nodes compare their stores by one overall hash, or by one hash per bucket. */
import { computeHash, sortedBy } from '../base/codec.ts'
import { compareText, type NodeId } from '../base/ids.ts'
import type { SignedRecord } from '../base/record.ts'
import type { Step } from '../base/step.ts'
import { LARGE_CLUSTER_MIN_MEMBERS, RECORD_BUCKETS } from '../base/timing.ts'
import type { NodeState } from '../state.ts'
import type { RecordBucket, RecordStore } from './state.ts'

/** Indexes a record in its bucket. The buckets are created once the store is large enough to need them. */
export function addToBucket(store: RecordStore, rank: string, { record }: SignedRecord): void {
  if (store.buckets === null) {
    if (store.records.size < LARGE_CLUSTER_MIN_MEMBERS) return
    store.buckets = Array.from({ length: RECORD_BUCKETS }, () => ({ seqs: new Map(), digest: null }))
    for (const knownRecord of store.records.values()) {
      store.buckets[bucketOf(knownRecord.rank)]?.seqs.set(
        knownRecord.signed.record.id,
        knownRecord.signed.record.seq,
      )
    }
    return
  }

  const bucket = store.buckets[bucketOf(rank)]
  if (bucket === undefined) return
  bucket.seqs.set(record.id, record.seq)
  bucket.digest = null
}

/** Returns a record's bucket: the first six bits of its node's hexadecimal hash (`rank`), for 64 buckets. */
export const bucketOf = (rank: string): number => Number.parseInt(rank.slice(0, 2), 16) >> 2

/** Returns the node ID and sequence number of each stored record, sorted by ID. */
export const buildInventory = (
  state: NodeState,
  buckets: readonly number[] | null = null,
): [NodeId, number][] => listSeqs(state, buckets).sort(([a], [b]) => compareText(a, b))

export function listSeqs({ gossip }: NodeState, buckets: readonly number[] | null): [NodeId, number][] {
  if (buckets !== null && gossip.buckets !== null) {
    const localBuckets = gossip.buckets
    return buckets.flatMap((i) => [...(localBuckets[i]?.seqs ?? [])])
  }

  const requestedBuckets = buckets === null ? null : new Set(buckets)
  const seqs: [NodeId, number][] = []
  for (const [id, { signed, rank }] of gossip.records) {
    if (requestedBuckets === null || requestedBuckets.has(bucketOf(rank))) seqs.push([id, signed.record.seq])
  }
  return seqs
}

export function recordsDigest(step: Step): string {
  const { gossip } = step.state
  gossip.digest ??= computeHash(
    step.crypto,
    'records',
    gossip.buckets === null
      ? buildInventory(step.state)
      : gossip.buckets.map((bucket) => bucketDigest(step, bucket)),
  ).slice(0, 16)
  return gossip.digest
}

export function bucketDigest(step: Step, bucket: RecordBucket): string {
  bucket.digest ??= computeHash(
    step.crypto,
    'records',
    sortedBy(bucket.seqs, ([id]) => id),
  ).slice(0, 8)
  return bucket.digest
}
