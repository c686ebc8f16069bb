/** The part of a node's state that belongs to gossip. */
import type { Millis, NodeId } from '../base/ids.ts'
import type { SignedRecord } from '../base/record.ts'

export interface KnownRecord {
  readonly signed: SignedRecord
  /** When this node first received this version of the peer's gossip record. */
  readonly advancedAt: Millis
  /** The hash that determines the order in which nodes propose a new cluster. It is cached for speed. */
  readonly rank: string
}

/** A hash bucket of gossip records. All nodes assign a record to the same bucket, so they can compare buckets. */
export interface RecordBucket {
  readonly seqs: Map<NodeId, number>
  /** The cached hash of the gossip records, or null if it must be recomputed. */
  digest: string | null
}

export interface RecordStore {
  readonly records: Map<NodeId, KnownRecord>
  digest: string | null
  /** The hash buckets, or null while there are too few records to need them. */
  buckets: readonly RecordBucket[] | null
}

export interface CloneState {
  /** When another machine last proved that it has this node's key. */
  provenAt: Millis | null
  /** Other nodes that appear to be running on two machines. */
  readonly suspectedClones: Map<NodeId, OlderSession>
  /** The addresses that this node advertised before it restarted. They are dialled to detect a cloned machine. */
  formerAddresses: { readonly addresses: readonly string[]; readonly at: Millis } | null
}

/** A peer's daemon process that still gossips although a newer process with the same node key has started. */
interface OlderSession {
  readonly session: string
  readonly seq: number
  readonly updateCount: number
  readonly at: Millis
}

export interface GossipState extends RecordStore {
  /** The sequence number of this node's own gossip record. */
  seq: number
  renewAt: Millis
  nextRoundAt: Millis
  recordsRequestedAt: Millis
  /** Counts gossip record updates, so that callers can detect changes cheaply. */
  changes: number
  /** Counts the restarts and endpoint changes of members, so that callers can tell when to reconfigure WireGuard. */
  endpointChanges: number
  /**
   * The ID of another daemon process that has gossiped with this node's key. A single message may date from before a
   * restart, but a second update from that process proves that this machine was cloned.
   */
  suspectedCloneSession: string | null
  /** When a new node was last discovered. Bootstrap waits `settleMs` from this time for further nodes. */
  newcomerAt: Millis
  /** Recently restarted nodes, with the time when this node learned of each restart. */
  readonly restartSeenAt: Map<NodeId, Millis>
}
