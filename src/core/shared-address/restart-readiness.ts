/**
 * Decides whether the shared address would keep its lease if another server's daemon restarted now. The lease then
 * depends on this server's vote, and this server may have to take the address.
 */
import type { Millis } from '../base/ids.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { isVoter, votersOf } from '../consensus/voters.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import type { NodeState } from '../state.ts'
import { addressHolder, mayGrantNewLease, mayHoldAddress } from './lease.ts'

/** Returns what the restart of the next daemon must wait for, or null if this machine is no obstacle. */
export function addressRestartWait(state: NodeState, plan: Plan, now: Millis): string | null {
  const voters = votersOf(state)
  if (!isVoter(state) || voters.length === 1) return null

  // A package update does not wait for the restart, so the old daemon may still answer.
  if (state.address.isLeaving) return 'this daemon to restart'
  if (!mayGrantNewLease(state, now)) return 'this server to be allowed to vote for the shared address'

  const unconnected = voters.filter(
    (id) => id !== state.id && isAlive(state, id, now) && !state.links.has(id),
  )
  if (unconnected.length > 0) return `a connection to ${unconnected.map((id) => nameOf(plan, id)).join(', ')}`

  // If this server cannot hold the address either, waiting would not help, and the status shows a problem.
  const isBetweenHolders = addressHolder(state, now) === null && mayHoldAddress(state)
  return isBetweenHolders ? 'a server to take the shared address' : null
}
