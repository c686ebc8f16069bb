/** The part of a node's state that belongs to membership. */

import * as z from 'zod'
import type { Millis, NodeId, Term } from '../base/ids.ts'
import { countSchema, nodeIdSchema } from '../base/record.ts'
import type { MessageOf } from '../protocol.ts'

export interface AdmissionState {
  nextRequestAt: Millis
  serverCursor: number
  answer: MessageOf<'join.answer'>['state'] | null
  /** When a join request was last answered by the leader, or by a server that knows the leader. */
  leaderKnownAt: Millis
  lookupAt: Millis
  /** The earliest time at which each removed node is notified of its removal again. */
  readonly nextRemovalNotificationAt: Map<NodeId, Millis>
  /** Whether this server was replaced while it was unreachable, and is now asking to rejoin. */
  isRejoining: boolean
}

export interface Downtime {
  /** When the member became unreachable (monotonic clock), shifted to exclude time that was not observed. */
  readonly since: Millis
  /** The version of the unreachable member's gossip record. A higher version shows that it has been running since. */
  readonly seq: number
}

export interface DowntimeState {
  readonly members: Map<NodeId, Downtime>
  checkAt: Millis
  saveAt: Millis
  hasSavedCounters: boolean
}

export const savedDowntimeSchema = z.object({
  /** When the counters were saved, as Unix time in milliseconds. */
  at: countSchema,
  members: z.array(z.object({ id: nodeIdSchema, ms: countSchema, seq: countSchema })),
})
export type SavedDowntime = z.infer<typeof savedDowntimeSchema>

export interface SecretsState {
  nextRequestAt: Millis
  serverCursor: number
}

export interface MembershipState {
  /** The Raft term in which the leader collected this membership state. The state is discarded in a new term. */
  term: Term
  checkAt: Millis
  /**
   * After an agent is promoted to server, removals and rollouts wait until this time if the number of servers is even,
   * so that a second promotion can first make the number odd.
   */
  growingUntil: Millis
  /** Servers that report a damaged datastore, with the time when that was noticed. */
  readonly damagedSince: Map<NodeId, Millis>
  /** Servers that the plan lists as datastore members but etcd does not, with the time when that was noticed. */
  readonly droppedSince: Map<NodeId, Millis>
  removal: Removal | null
}

export interface Removal {
  readonly lockId: number
  readonly since: Millis
  /** Whether the datastore has listed the server as a member at any time during this removal. */
  wasListed: boolean
  /** Since when removing the server would break a quorum. Null while the removal is safe. */
  unsafeSince: Millis | null
}
