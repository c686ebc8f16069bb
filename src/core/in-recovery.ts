/**
 * Restricts a machine that has booted its recovery system to reporting that fact. Its state is an in-memory copy, so it
 * would forget anything that it signed (rule 2). It ignores all messages, and sends only `trouble` messages.
 *
 * Peers do not count the machine as alive, because it runs neither pods nor a datastore. Its pods are moved and its
 * server role is reassigned as if it were powered off.
 */
import type { NodeId } from './base/ids.ts'
import type { Step } from './base/step.ts'
import { isInRecovery } from './consensus/heartbeats.ts'
import type { Effect } from './events.ts'
import type { Message } from './protocol.ts'
import type { NodeState } from './state.ts'
import { handleSharedProblem } from './status/shared-problems.ts'

const isRecovery = ({ standIn }: NodeState): boolean => standIn?.code === 'boot.recovery'

/** Intercepts messages to or from a recovery system. Returns true if the message needs no further handling. */
export function isAboutRecovery(step: Step, from: NodeId, message: Message): boolean {
  const { state, now } = step
  if (isRecovery(state)) return true
  if (message.kind === 'trouble' && message.inRecovery === true) {
    handleSharedProblem(step, from, message)
    return true
  }
  // Any other message shows that the peer is running its normal system again.
  if (isInRecovery(state, from, now)) state.sharedProblems.others.delete(from)
  return false
}

/**
 * If this machine runs its recovery OS, tells the peers at once so that they do not count it as alive, and returns
 * true.
 */
export function announceRecovery({ state, now }: Step): boolean {
  if (!isRecovery(state)) return false
  state.sharedProblems.tellAt = now
  state.problemsAt = now
  return true
}

export const onlyReports = (state: NodeState, effects: Effect[]): Effect[] =>
  isRecovery(state) ? effects.filter(isReport) : effects

const isReport = (effect: Effect): boolean =>
  effect.kind === 'send' ? effect.message.kind === 'trouble' : effect.kind !== 'publish'
