/** The part of a node's state that belongs to OS upgrades. */
import * as z from 'zod'
import type { Millis } from '../base/ids.ts'
import { countSchema, digestSchema, nodeIdSchema } from '../base/record.ts'
import type { LastingCondition } from '../locks/state.ts'
import type { ObservedOsState } from '../plan/os.ts'

/** The members that an only server reached before the reboot of one rollout step (reached-members.ts). */
export const reachedMembersSchema = z.object({
  /** The cluster generation. */
  era: digestSchema,
  /** The ID of the rollout step. */
  attempt: countSchema,
  members: z.array(nodeIdSchema),
})
export type ReachedMembers = z.infer<typeof reachedMembersSchema>

export interface OsState {
  /** The state of this machine's A/B OS slots. Null if it has none, or if they have not been read yet. */
  observed: ObservedOsState | null
  /** True once the host layer has confirmed that the machine has no A/B slots. */
  hasNoSlots: boolean
  /** When the current trial boot began, or null if there is none. */
  trialSince: Millis | null
  healthySince: Millis | null
  /** When muster last requested this machine's reboot for an OS upgrade, and the ID of that rollout step. */
  rebootRequest: { readonly attempt: number; readonly at: Millis } | null
  /** How long this node has been without a leader. It is tracked only while a new OS image is being test-booted. */
  leaderless: LastingCondition | null
  /** How long the local datastore member has been without a leader (locks/isolated.ts). */
  datastoreLeaderless: LastingCondition | null
  /**
   * When this machine began to roll back its OS without the servers' approval. Cleared if no reboot follows in time.
   */
  selfRollbackAt: Millis | null
  reached: ReachedMembers | null
}
