/** Checks the preconditions for staging, confirming and rolling back an OS image. All three are idempotent. */
import { SlotError, type SlotStatus } from '../slot-engine.ts'

/** The pending (`armed`) and the last finished (`ended`) upgrade. `attempt` is the ID of its rollout step. */
export interface TrialAttempts<A, E> {
  readonly armed: (A & { readonly attempt: number }) | null
  readonly ended: (E & { readonly attempt: number; readonly how: 'confirmed' | 'rolled-back' }) | null
}

type Trial = SlotStatus['trial']

export function refuseOnTrial(trial: Trial): void {
  if (trial?.isBooted !== true) return
  throw new SlotError(
    'MUSTER_E_SLOT_TRIAL',
    `cannot stage an image during the trial boot of another upgrade (attempt ${trial.attempt}), because that would overwrite the fallback slot`,
    'wait until that upgrade is confirmed or rolled back',
  )
}

/** Returns the record of the upgrade that is on trial, or null if it is already confirmed. Throws otherwise. */
export function upgradeToConfirm<A, E>(
  { armed, ended }: TrialAttempts<A, E>,
  trial: Trial,
  attempt: number,
): A | null {
  if (armed === null && ended?.attempt === attempt && ended.how === 'confirmed') return null
  if (armed !== null && trial?.attempt === attempt && trial.isBooted) return armed

  throw new SlotError(
    'MUSTER_E_SLOT_NOT_BOOTED',
    `cannot confirm OS upgrade attempt ${attempt}: this machine is not running the image of that upgrade`,
    '`muster rollout status` shows the state of the upgrade on each machine',
  )
}

/**
 * Returns the record of the OS upgrade with this attempt number, or null if it is already rolled back. Even an upgrade
 * that succeeded on this machine can be rolled back, because an operator may undo the whole rollout.
 */
export function upgradeToRollBack<A, E>(
  { armed, ended }: TrialAttempts<A, E>,
  attempt: number,
): A | E | null {
  if (ended?.attempt === attempt && ended.how === 'rolled-back') return null

  const lastUpgrade = armed ?? ended
  if (lastUpgrade?.attempt === attempt) return lastUpgrade

  throw new SlotError(
    'MUSTER_E_SLOT_NOT_BOOTED',
    `cannot roll back OS upgrade attempt ${attempt}: it is not the most recent upgrade of this machine`,
    '`muster rollout status` shows the state of the upgrade on each machine',
  )
}
