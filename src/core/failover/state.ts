/** The part of a node's state that belongs to failover. */
import type { Millis, NodeId } from '../base/ids.ts'
import type { MessageOf } from '../protocol.ts'

interface Suspect {
  readonly since: Millis
  /** The voters that could not reach the suspected machine, with the time of each probe request. */
  readonly witnesses: Map<NodeId, Millis>
  /** When the failover was last held back because too few machines had responded. Only later probes count. */
  heldBackAt: Millis | null
}

export interface FailoverState {
  /**
   * The previous leader. A new leader counts that machine's downtime from its last heartbeat. The downtime of other
   * machines counts from the election, because they sent no heartbeats to this node before.
   */
  formerLeader: NodeId | null
  /** For each peer, when the mesh lost its direct (not relayed) WireGuard connection to that peer. */
  readonly directUntil: Map<NodeId, Millis>
  readonly suspects: Map<NodeId, Suspect>
  checkAt: Millis
  probeRequestedAt: Millis | null
  /** The failed machines that were last reported to the host layer. */
  failedMachines: readonly NodeId[]
  /** When this leader last found another machine to have failed. */
  lastFailureAt: Millis | null
  /** When this leader learned that each stalled machine's Kubernetes API does not respond. */
  readonly stalledSince: Map<NodeId, Millis>
  /** Whether the last report to the host layer named a stalled machine. */
  hasReportedStalled: boolean
  /** The version of the leader's view that was last searched for new stalls. */
  checkedViewVersion: number
}

/** The kubelet probe that the host layer is currently running. */
export interface RunningProbe {
  readonly at: Millis
  readonly leader: NodeId
  readonly request: MessageOf<'probe'>
}
