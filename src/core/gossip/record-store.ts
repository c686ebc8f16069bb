/** Stores gossip records. Two nodes compare their stores by one overall hash, or by one hash per bucket. */
import { hashOf, sortedBy } from '../base/codec.ts'
import { compareText, type NodeId } from '../base/ids.ts'
import type { SignedRecord } from '../base/record.ts'
import type { Step } from '../base/step.ts'
import { LARGE_CLUSTER_FROM, RECORD_BUCKETS } from '../base/timing.ts'
import type { NodeState } from '../state.ts'
import type { RecordBucket, RecordStore } from './state.ts'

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
