/** The part of a node's state that belongs to bootstrap and joining. */
import type { Digest, Millis, NodeId, Term } from '../base/ids.ts'
import type { CommittedGenesis } from '../plan/genesis.ts'
import type { BootstrapPromise, Proposal } from '../protocol.ts'

export interface CandidacyCount {
  readonly attempts: number
  readonly lastAttemptAt: Millis
}

/** This node's attempt as Paxos proposer. It is not persisted, so a restart never proposes twice in one term. */
export interface Candidacy {
  readonly term: Term
  readonly startedAt: Millis
  readonly promises: Map<NodeId, BootstrapPromise>
  /** The cluster proposals that peers had already accepted and reported in their Paxos promises, by cluster ID. */
  readonly proposals: Map<Digest, Proposal>
  /** When a quorum of promises was reached, or null while there is none. */
  quorumAt: Millis | null
  proposal: { readonly value: Proposal; readonly id: Digest } | null
  readonly acceptances: Map<NodeId, Uint8Array>
  /** The peers that rejected this candidate, with the term that each has already promised. */
  readonly refusals: Map<NodeId, Term>
  retryAt: Millis
  retryMs: number
}

export interface BootstrapState {
  candidacy: Candidacy | null
  /** The earliest time at which this node may propose a new cluster again after a rejection. */
  nextCandidacyAt: Millis
  backoffMs: number
  /** Since when this node has continuously seen enough machines to form a cluster. */
  readySince: Millis | null
  /** When this node first became a candidate after `readySince`. */
  firstCandidacyAt: Millis | null
  /** When another node last started an attempt to form the cluster, or sent a proposal for it. */
  rivalAttemptAt: Millis | null
  /** When that node last showed that it is still collecting signatures for its proposal. */
  rivalRetransmittedAt: Millis | null
  /** How often and when each other node has tried to form the cluster, for rate limiting. */
  readonly candidacyCounts: Map<NodeId, CandidacyCount>
  /** The codes of the problems that prevent this machine from taking part in bootstrap. */
  problems: readonly string[]
  /**
   * Whether this node accepted the proposal to form the cluster since the daemon last started. If so, its disk cannot
   * be an old copy that lacks votes in that cluster, so the startup check for such a copy (stale-disk-check.ts) is
   * skipped.
   */
  hasAccepted: boolean
}

export interface JoiningState {
  nextRequestAt: Millis
  /** Why this node last refused to join a cluster. It is kept so that the same reason is logged only once. */
  lastRefusal: string
  /** The verified initial states (geneses) of other clusters with this token, which this node passes on to peers. */
  readonly proven: Map<Digest, CommittedGenesis>
  /** Maps the ID of each unverified cluster that a peer advertises to the time when bootstrap stops waiting for it. */
  readonly claimed: Map<Digest, Millis>
  trustedClaimCount: number
  /** When this node first saw a peer with leftover etcd data. Bootstrap then waits, in case a cluster exists. */
  orphanDataSeenAt: Millis | null
}
