/** The part of a node's state that belongs to cluster generations and quorum recovery. */
import type { Digest, Millis, NodeId } from '../base/ids.ts'
import type { GenerationRoot } from '../plan/plan.ts'
import type { MessageOf } from '../protocol.ts'
import type { ClusterGeneration, GenerationProof, GenerationStart } from './generation.ts'

/** A cluster generation that a peer has announced, and that this node has not entered. */
export interface NextGeneration {
  readonly id: Digest
  readonly generation: ClusterGeneration
  readonly proof: GenerationProof
}

export interface GenerationsState {
  /** The disaster recoveries that peers have announced, and that wait for `muster recover` on this node. */
  readonly announced: Map<Digest, NextGeneration>
  /** The peers in other cluster generations, with the times when each was first and last seen there. */
  readonly divergedPeers: Map<NodeId, { readonly era: Digest; readonly since: Millis; readonly at: Millis }>
  /** When each peer in another cluster generation may next be contacted about the difference. */
  readonly nextContactAt: Map<NodeId, Millis>
  /** When to tell the other surviving servers again that `muster recover` was confirmed on this server. */
  resendConsentAt: Millis
}

export type ScanAnswer = Omit<MessageOf<'survey.word'>, 'kind' | 'era'>

/** A request of `muster recover` that waits for the peers to report their state. */
export interface ScanRequest {
  readonly request: string
  /** The name or ID prefix of the server whose datastore the operator wants to keep (`--from`), or null. */
  readonly from: string | null
  readonly by: GenerationStart['by']
  readonly until: Millis
}

/** A recovery that this node has proposed, and that waits for the operator's confirmation. */
export interface RecoveryDraft {
  readonly generation: ClusterGeneration
  readonly root: GenerationRoot
  /** True if this disaster recovery is needed because muster has no leader. It is cancelled if a leader is elected. */
  readonly requiresNoLeader: boolean
}

export interface RecoverState {
  pendingScans: ScanRequest[]
  readonly answers: Map<NodeId, ScanAnswer>
  readonly drafts: Map<Digest, RecoveryDraft>
}
