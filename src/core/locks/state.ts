/** The part of a node's state that belongs to the disruption lock. */
import type { Millis, NodeId } from '../base/ids.ts'
import type { LockResult } from '../plan/change-schema.ts'

/** The operation that the servers are asked to approve. For example, an approved drain does not allow a reboot. */
export type LockStep = 'begin' | 'drain' | 'reboot' | 'rollback'

/** Each `attempt` is the ID of a disruption lock. */
export interface LockState {
  /** When this node first saw the current disruption lock. */
  firstSeen: { readonly attempt: number; readonly at: Millis } | null
  /** The current round of requests for permits, with the servers that have approved so far. */
  permitRound: {
    readonly attempt: number
    readonly nonce: string
    readonly until: Millis
    readonly signers: Set<NodeId>
  } | null
  /** The number of approval rounds that this node has started. The count gives each round a unique nonce. */
  roundCount: number
  /** The number of the disruption lock whose operation a majority of servers has approved, or null. */
  permittedLockId: number | null
  permittedFor: LockStep
  permittedAt: Millis
  nextRequestAt: Millis
  /** The signed result of this node's work under the disruption lock. It is kept until the cluster state records it. */
  result: LockResult | null
  /** When this node's rollout step became blocked, for example by a paused rollout or a closed maintenance window. */
  waitsSince: Millis | null
  /** When the leader first saw a server start to create or join the datastore. Used to time out that operation. */
  heldSince: { readonly attempt: number; readonly at: Millis } | null
}

/** A condition that was continuously true from `since` until it was last observed at `seenAt`. */
export interface LastingCondition {
  readonly since: Millis
  readonly seenAt: Millis
}
