/**
 * Keeps a machine that has booted its recovery system from taking part in the cluster. The machine ignores all
 * messages, and only reports its condition in `trouble` messages. This is necessary because its state is an in-memory
 * copy, so it would forget anything that it signed (rule 2 of docs/protocol.md).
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

const isRecoveryBoot = ({ fallbackBoot }: NodeState): boolean => fallbackBoot?.code === 'boot.recovery'

/**
 * Drops all messages while this machine runs its recovery OS, and tracks which peers run theirs. Returns true if the
 * message needs no further handling.
 */
export function interceptRecoveryMessage(step: Step, from: NodeId, message: Message): boolean {
  const { state, now } = step
  if (isRecoveryBoot(state)) return true

  if (message.kind === 'trouble' && message.inRecovery) {
    handleSharedProblem(step, from, message)
    return true
  }

  // If the sender was running its recovery OS, clear that warning. Only the normal OS sends this kind of message.
  if (isInRecovery(state, from, now)) state.sharedProblems.byPeer.delete(from)
  return false
}

/** Tells the peers if this machine runs its recovery OS, so that they treat it as down. Returns whether it does. */
export function announceRecovery({ state, now }: Step): boolean {
  if (!isRecoveryBoot(state)) return false

  state.sharedProblems.resendAt = now
  state.nextProblemCheckAt = now
  return true
}

/** Drops the effects that a recovery system must not have: DHT records, and all messages except problem reports. */
export const restrictEffectsInRecovery = (state: NodeState, effects: Effect[]): Effect[] =>
  isRecoveryBoot(state) ? effects.filter(isReport) : effects

const isReport = (effect: Effect): boolean =>
  effect.kind === 'send' ? effect.message.kind === 'trouble' : effect.kind !== 'publish'
