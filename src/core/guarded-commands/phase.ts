/** Tracks the progress of a guarded command (`muster run`) on this node. */

import { assertNever } from '../base/ids.ts'
import { isPermitted, localLock } from '../locks/permits.ts'
import type { Plan, SelfExecutedLock } from '../plan/plan.ts'
import type { Durable, NodeState } from '../state.ts'
import type { GuardedCommandState } from './state.ts'

export const initialGuardedCommandState = (): GuardedCommandState => ({
  pendingStart: null,
  lastUse: null,
  waitsSince: null,
  rolloutLockId: null,
  endedLockId: null,
  exitBeforeReboot: null,
  healthySince: null,
  restart: null,
  verdict: null,
})

/** The persisted decision that a `muster run` command has started, or will never start. */
export type GuardedCommandDecision = NonNullable<Durable['errand']>

export function guardedCommandDecision(
  { durable: { errand: decision } }: NodeState,
  { era: generationId }: Plan,
  lockId: number,
): GuardedCommandDecision | null {
  return decision !== null && decision.era === generationId && decision.attempt === lockId ? decision : null
}

/**
 * Whether to ask the servers for permission to start a `muster run` command. False while a new OS image is selected for
 * the next boot, because a command that reboots would then upgrade the OS by accident.
 */
export const wantsGuardedCommandPermit = (
  { guardedCommand: commandState, os }: NodeState,
  { attempt: lockId }: SelfExecutedLock,
): boolean => commandState.pendingStart?.attempt === lockId && (os.observed?.armed ?? null) === null

/** Returns the disruption lock if it was taken for a rollout step of `muster run --all`, or else null. */
export const commandRolloutStep = ({ act: lock, errand: commandRollout }: Plan): SelfExecutedLock | null =>
  lock?.kind === 'run' && commandRollout?.attempt === lock.attempt ? lock : null

export function hasCommandEnded(
  { boot, guardedCommand: commandState }: NodeState,
  decision: GuardedCommandDecision,
): boolean {
  const isAnotherBoot = boot !== null && decision.boot !== null && boot !== decision.boot
  return isAnotherBoot || commandState.endedLockId === decision.attempt
}

/** Identifies the daemon's own requests for the disruption lock (core/self-restart.ts). */
export const SELF_RESTART_REQUEST = {
  request: 'own-restart',
  who: 'muster daemon',
  why: 'restart k3s to register its deleted Node',
} as const

export const isRestartLock = ({ act: lock, history }: Plan): boolean =>
  lock?.kind === 'run' &&
  history.findLast(({ cause }) => cause === 'run')?.by?.who === SELF_RESTART_REQUEST.who

/**
 * Whether a server that awaits a restart may go down now. Any permitted use of the lock counts, because the server
 * releases no lock while its Node is missing.
 */
export function isRestartPermitted(state: NodeState, plan: Plan): boolean {
  const lock = localLock(state)
  if (state.distribution.awaitsRestart !== true || lock === null || state.locks.result !== null) return false

  switch (lock.kind) {
    case 'run':
      return guardedCommandDecision(state, plan, lock.attempt)?.began === true
    case 'initialise':
    case 'join':
    case 'upgrade':
    case 'reboot':
    case 'reset':
      return isPermitted(state) || state.os.observed?.trial === lock.attempt
    default:
      return assertNever(lock)
  }
}
