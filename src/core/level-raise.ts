/**
 * Lets the leader raise an older cluster to the format level of the previous release (rule 16 of docs/protocol.md), so
 * that a downgrade to that release stays possible. The leader runs the same command as `muster level raise`, with the
 * same checks. Unlike an operator, it cannot accept that a machine loses its fallback slot.
 */
import { statement } from './base/codec.ts'
import type { NodeId } from './base/ids.ts'
import { BASE_FORMAT_LEVEL, levelOf } from './base/levels.ts'
import { deadlineAfter, type Step } from './base/step.ts'
import { executeCommand } from './command-routing.ts'
import { reportedStatusOf } from './consensus/heartbeats.ts'
import { committedOf } from './consensus/voters.ts'
import { AUTOMATIC_RAISE_AUTHOR } from './membership/level-checks.ts'
import type { NodeState } from './state.ts'

/** The checks read every member's status, and a cluster can wait for months until its last old slot is replaced. */
const CHECK_INTERVAL_MS = 10_000

/** Needs no deadline of its own, because the leader's heartbeats trigger it. */
export function tickLevelRaise(step: Step): void {
  const { state, crypto, now } = step
  const { leadership } = state.replication
  const committed = committedOf(state)
  if (leadership === null || committed === null) return

  const { plan, index } = committed
  if (levelOf(plan) >= BASE_FORMAT_LEVEL || now < leadership.raiseLevelAt) return
  leadership.raiseLevelAt = deadlineAfter(step, CHECK_INTERVAL_MS)
  if (!plan.members.every(({ id }) => canFallBackAfterRaise(state, id))) return

  executeCommand(step, state.id, {
    id: crypto.hash(statement('command once', plan.era, 'raise', BASE_FORMAT_LEVEL)),
    command: { verb: 'raise', level: BASE_FORMAT_LEVEL },
    origin: state.id,
    index,
    who: AUTOMATIC_RAISE_AUTHOR,
    why: 'every machine and fallback slot supports this level',
    operator: null,
  })
}

/** Whether a member has reported that it has no A/B slots, or that its fallback slot supports the new level. */
function canFallBackAfterRaise(state: NodeState, id: NodeId): boolean {
  const status = reportedStatusOf(state, id)
  if (status === undefined) return false
  return status.slotless || (status.os?.levels?.fallback ?? 0) >= BASE_FORMAT_LEVEL
}
