/** Checks the preconditions for staging, confirming and rolling back an image. Repeating an operation is allowed. */
import { SlotError, type SlotStatus } from '../slot-engine.ts'

export interface TrialAttempts<A, E> {
  readonly armed: (A & { readonly attempt: number }) | null
  readonly ended: (E & { readonly attempt: number; readonly how: 'confirmed' | 'rolled-back' }) | null
}

type Trial = SlotStatus['trial']

export function refuseOnTrial(trial: Trial): void {
  if (trial?.isBooted !== true) return
  throw new SlotError(
    'MUSTER_E_SLOT_TRIAL',
    `the running system is itself on trial (attempt ${trial.attempt}): its fallback must not be overwritten`,
    'wait until it is confirmed or rolled back',
  )
}

export function toConfirm<A, E>(
  { armed, ended }: TrialAttempts<A, E>,
  trial: Trial,
  attempt: number,
): A | null {
  if (armed === null && ended?.attempt === attempt && ended.how === 'confirmed') return null
  if (armed !== null && trial?.attempt === attempt && trial.isBooted) return armed
  throw new SlotError(
    'MUSTER_E_SLOT_NOT_BOOTED',
    `attempt ${attempt} is not running here: there is nothing to confirm`,
    'the status says what was booted, and why',
  )
}

/**
 * Returns the OS upgrade attempt to roll back, or null if it is already rolled back. A confirmed upgrade qualifies too,
 * because an operator can roll back the whole cluster.
 */
export function toRollBack<A, E>({ armed, ended }: TrialAttempts<A, E>, attempt: number): A | E | null {
  if (ended?.attempt === attempt && ended.how === 'rolled-back') return null
  const last = armed ?? ended
  if (last?.attempt === attempt) return last
  throw new SlotError(
    'MUSTER_E_SLOT_NOT_BOOTED',
    `attempt ${attempt} is not the last one here: there is nothing to roll back`,
    'the status says what was booted, and why',
  )
}
