/**
 * Releases the disruption lock when its holder reports a signed result. The holder resends the result until the leader
 * has added it to the plan. Results are signed in held-lock.ts, os-rollout-step.ts, guarded-command.ts and decline.ts.
 * An agent's rollout step ends when it is declined, or when the leader observes the outcome (rollout-steps.ts).
 *
 * If the holder may have taken its server down, releasing the lock could let a second server go down too. Such a lock
 * therefore never times out (rule 6 of docs/protocol.md), and only an operator can break it. The leader times out only
 * the locks for initialising or joining the datastore (lock-deadline.ts).
 *
 * A result is an `outcome` of a datastore operation or settings update, a `decline` of a rollout step, a `landing`
 * after an OS reboot, or the result of a guarded command (`ran`).
 */

import type { NodeId } from '../base/ids.ts'
import { log, type Step } from '../base/step.ts'
import { reportedStatusOf } from '../consensus/heartbeats.ts'
import { propose } from '../consensus/replication.ts'
import { isValidLockResult, type LockResult } from '../plan/change-schema.ts'
import type { RebootResult } from '../plan/os.ts'
import type { Plan } from '../plan/plan.ts'
import { rolloutOf } from '../plan/rollout.ts'
import type { NodeStatusReport } from '../protocol.ts'
import type { NodeState } from '../state.ts'

/** Returns this node's signed lock result as fields of its status report. At most one field is set. */
export function lockResultReport({ locks: { result } }: NodeState): Pick<
  NodeStatusReport,
  'outcome' | 'decline' | 'ran'
> & {
  readonly landing: RebootResult | null
} {
  return {
    outcome: result?.kind === 'outcome' ? result.outcome : null,
    decline: result?.kind === 'declined' ? result.decline : null,
    landing: result?.kind === 'landed' ? result.landing : null,
    ran: result?.kind === 'ran' ? result.ran : null,
  }
}

/**
 * Proposes to release the disruption lock, or to end an agent's rollout step, once the machine concerned has sent a
 * validly signed result. Returns whether a plan change was proposed.
 */
export function proposeLockRelease(step: Step, plan: Plan): boolean {
  const { state, crypto } = step
  const holders = [...(plan.act === null ? [] : [plan.act]), ...(rolloutOf(plan, 'image')?.under ?? [])]
  // Skip invalid completion reports from the holder of the disruption lock. Otherwise the leader would try to commit
  // the same invalid report on every tick, and would never reach the code that times out the lock.
  const result = holders
    .flatMap(({ node }) => listLockResults(state, node))
    .find((result) => isValidLockResult(crypto, plan, result))
  if (result === undefined) return false

  if (result.kind === 'landed') {
    const { node, fault: error } = result.landing
    log(step, 'info', 'os.landed', { node, fault: error })
  }
  propose(step, result)
  return true
}

function listLockResults(state: NodeState, node: NodeId): LockResult[] {
  const { result } = state.locks
  if (node === state.id) return result === null ? [] : [result]
  const { outcome = null, decline = null, ran = null, os = null } = reportedStatusOf(state, node) ?? {}
  const landing = os?.landing ?? null

  return [
    ...(decline === null ? [] : [{ kind: 'declined', decline } as const]),
    ...(outcome === null ? [] : [{ kind: 'outcome', outcome } as const]),
    ...(landing === null ? [] : [{ kind: 'landed', landing } as const]),
    ...(ran === null ? [] : [{ kind: 'ran', ran } as const]),
  ]
}
