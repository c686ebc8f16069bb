/**
 * A machine in its recovery system says so, and does nothing else. Its state is a copy in memory, so whatever it
 * signed or promised would be forgotten (rule 2): it reads no message, and sends none but `trouble`.
 *
 * To the others that message is no sign of life. The machine runs neither pods nor a datastore, so its pods move and
 * its place as a server is filled as if it were off.
 */
import type { NodeId } from './base/ids.ts'
import type { Step } from './base/step.ts'
import { isInRecovery } from './consensus/heartbeats.ts'
import type { Effect } from './events.ts'
import type { Message } from './protocol.ts'
import type { NodeState } from './state.ts'
import { handleSharedProblem } from './status/shared-problems.ts'

const isRecovery = ({ standIn }: NodeState): boolean => standIn?.code === 'boot.recovery'

/** @returns whether all is done with this message */
export function isAboutRecovery(step: Step, from: NodeId, message: Message): boolean {
  const { state, now } = step
  if (isRecovery(state)) return true
  if (message.kind === 'trouble' && message.inRecovery === true) {
    handleSharedProblem(step, from, message)
    return true
  }
  // Any other message is from its own system.
  if (isInRecovery(state, from, now)) state.sharedProblems.others.delete(from)
  return false
}

/** Reports at once, because a new connection looks like a sign of life. @returns whether this is recovery */
export function meetsRecovery({ state, now }: Step): boolean {
  if (!isRecovery(state)) return false
  state.sharedProblems.tellAt = now
  state.problemsAt = now
  return true
}

export const onlyReports = (state: NodeState, effects: Effect[]): Effect[] =>
  isRecovery(state) ? effects.filter(isReport) : effects

const isReport = (effect: Effect): boolean =>
  effect.kind === 'send' ? effect.message.kind === 'trouble' : effect.kind !== 'publish'
