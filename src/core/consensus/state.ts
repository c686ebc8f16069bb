/** The part of a node's state that belongs to consensus. */
import * as z from 'zod'
import type { Millis, NodeId, Term } from '../base/ids.ts'
import { countSchema, digestSchema, nodeIdSchema, termSchema } from '../base/record.ts'
import { type PlanChange, planChangeSchema } from '../plan/change-schema.ts'
import type { JointConfig } from '../plan/joint-config.ts'
import { type PlanSignature, planSchema, type VoterChange } from '../plan/plan.ts'
import type { DatastoreView, LeaderView, MessageOf, NodeStatusReport, NodeView } from '../protocol.ts'

export type PlanEntry = NonNullable<Voting['accepted']>

export const votingSchema = z.strictObject({
  term: termSchema,
  vote: nodeIdSchema.nullable(),
  /** The latest entry that this voter has signed, or null once the entry is known to be committed. */
  accepted: z
    .strictObject({
      term: termSchema,
      index: countSchema,
      base: digestSchema,
      plan: planSchema,
      /** The plan changes that lead from `base` to `plan`. */
      causes: z.array(planChangeSchema),
    })
    .nullable(),
})
type Voting = z.infer<typeof votingSchema>

export interface VersionedNodeView extends NodeView {
  readonly version: number
}

export interface HeartbeatState {
  /** The leader's summary of all members, which the other nodes copy from its messages. */
  view: {
    readonly term: Term
    version: number
    readonly nodes: Map<NodeId, VersionedNodeView>
    datastore: DatastoreView | null
    /** What the rollout is waiting for, as a phrase that completes "waits for …". */
    ahead: string | null
    /** The apps that a rollout is waiting for, as a phrase that completes "waits for …". */
    apps?: string | undefined
    /** The unready apps that rollouts do not wait for. */
    excused?: LeaderView['excused']
    /** The running rollouts that make no progress. */
    idle?: LeaderView['idle']
    /** The server that holds the cluster's virtual IP. */
    holder: NodeId | null
  }
  /** Leader only: the status that each node last reported. */
  readonly statuses: Map<NodeId, NodeStatusReport>
  /** Leader only: when each node last sent a heartbeat. */
  readonly heartbeatsAt: Map<NodeId, Millis>
  /** Leader only: until when each disconnected node still counts as alive. */
  readonly reconnectDeadlines: Map<NodeId, Millis>
  /** Leader only: the plan index that each node last reported. */
  readonly planIndexes: Map<NodeId, number>
  /** Leader only: the version of the member status table that each node has received. */
  readonly seenViewVersions: Map<NodeId, number>
  /** When this node next checks whether to send a heartbeat. */
  nextAt: Millis
  /** The last status sent, serialised with the leader and term, so that an unchanged status is not resent. */
  sentStatus: string
  sentStatusAt: Millis
  /** The content and time of the last heartbeat sent. An agent sends fewer heartbeats while nothing changes. */
  lastSent: { readonly statuses: string; readonly planIndex: number; readonly at: Millis }
  /** The urgent part of this node's status, as last sent to the leader. If it changes, a heartbeat is sent at once. */
  sentUrgentStatus: string
  /** A counter for contacting the servers round-robin while no leader is known. */
  serverCursor: number
  /** Voters only: the last heartbeat received from the leader. */
  lastLeaderHeartbeat:
    | (Pick<MessageOf<'lead'>, 'term' | 'planIndex' | 'indexOfAll'> & { readonly at: Millis })
    | null
}

/** Proof that a server signed a Raft log entry. Peers keep it, so that the server can detect data loss on its disk. */
export type SignedEntry = NonNullable<MessageOf<'recalled'>['entry']>
export type SignedVote = NonNullable<MessageOf<'recalled'>['vote']>

export interface StaleDiskCheckState {
  /**
   * This server's last Raft vote and log position, as read from disk at startup. If a peer proves that the server
   * signed something newer, the disk was restored from an old copy. Null once this process has signed anything.
   */
  positionAtStartup: { readonly last: EntryPosition; readonly voting: Voting } | null
  /** Whether this server has started to check that its disk was not restored from an old copy. */
  hasBegun: boolean
  /**
   * Until when this server waits for peers to confirm that its disk is up to date, or null if it is not waiting. The
   * server signs nothing during the wait.
   */
  until: Millis | null
  nextRequestAt: Millis
  readonly answeredPeers: Set<NodeId>
  /** The last log entry that each other server signed. A restarted server requests it to detect an outdated disk. */
  readonly entries: Map<NodeId, SignedEntry>
  readonly votes: Map<NodeId, SignedVote>
}

/** An entry that the leader has sent in an `offer` message, but that is not committed yet. */
export interface PendingEntry {
  readonly entry: PlanEntry
  readonly config: JointConfig
  readonly signatures: Map<NodeId, Uint8Array>
  retryAt: Millis
  /** If this log entry adds a second server: when the leader cancels the entry unless that server has signed it. */
  readonly withdrawAt: Millis | null
}

export interface Leadership {
  readonly since: Millis
  readonly votes: readonly PlanSignature[]
  queue: PlanChange['what'][]
  pending: PendingEntry | null
  /**
   * The index of the last Raft log entry that this leader cancelled. The index is never reused, because a peer may
   * already have signed the cancelled entry.
   */
  withdrawnIndex: number
  /** The signed history of voter changes, which proves who was entitled to elect this leader. */
  readonly chain: readonly VoterChange[]
  heartbeatAt: Millis
  publishAt: Millis
  /** The earliest time at which a large cluster admits the next batch of nodes. */
  admitAt: Millis
  /** When the leader next checks whether it can raise the format level (level-raise.ts). */
  raiseLevelAt: Millis
}

export interface RoleState {
  readonly role: 'idle' | 'follower' | 'pre-candidate' | 'candidate' | 'leader'
  readonly leader: NodeId | null
  /** The term of the last known leader. This voter may already be in a later term that has no leader yet. */
  readonly leaderTerm: Term
  readonly leadership: Leadership | null
}

export interface ReplicationState extends RoleState {
  leaderLastSeenAt: Millis
  /** When this agent sent its oldest unanswered heartbeat to the leader. */
  unansweredHeartbeatAt: Millis | null
  /** The deadline for the leader's next message, if this agent's connection to it has closed since the last one. */
  reconnectDeadline: Millis | null
  /** When the election timeout expires. */
  electionAt: Millis
  /** Signatures of the votes for this node; empty for pre-votes. */
  readonly votes: Map<NodeId, Uint8Array>
  /** Leader only: when each voter last responded. */
  readonly ackedAt: Map<NodeId, Millis>
  leaderlessSince: Millis | null
}

export interface EntryPosition {
  readonly term: number
  readonly index: number
}
