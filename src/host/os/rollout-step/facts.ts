/** Derives this machine's reported OS upgrade status from the state of its slots and of its rollout step. */
import { isImageOf, type OsRelease } from '../../../core/plan/os.ts'
import type { EngineTraits, SlotStatus, StageTarget } from '../slot-engine.ts'
import type { RolloutStepMemory, RolloutStepState } from './rollout-step.ts'

export function inSlot({ booted, slots }: SlotStatus, target: OsRelease): StageTarget | null {
  const here = slots.find(
    ({ slot, digest, state }) => slot !== booted.slot && state === 'good' && isImageOf(target, digest),
  )
  if (here === undefined || here.digest === null) return null
  return { digest: here.digest, version: here.version, path: null, size: null, ref: null }
}

/**
 * Returns the number of the rollout whose image is staged, or null. An image that has failed its trial boot no longer
 * counts as staged.
 */
export function stagedIn(
  { staged, trial }: SlotStatus,
  image: RolloutStepMemory['image'],
  stageArms: boolean,
): number | null {
  if (image === null || stageArms) return image?.number ?? null
  return staged?.digest === image.digest || trial?.digest === image.digest ? image.number : null
}

/** Returns the number of the upgrade or rollback attempt for which the machine is drained and may reboot, or null. */
export function drainedFor(
  turn: RolloutStepState,
  { trial }: SlotStatus,
  { armReboots }: EngineTraits,
): number | null {
  if (turn.kind !== 'ready' && turn.kind !== 'down') return null
  return turn.undoes !== null || armReboots || trial?.attempt === turn.attempt ? turn.attempt : null
}

/** Returns the upgrade attempt whose image boots next, if that can be undone without a reboot. */
export function armedIn(
  turn: RolloutStepState,
  { trial, booted, next }: SlotStatus,
  { rollbackReboots }: EngineTraits,
): number | null {
  if (rollbackReboots) return null
  if (trial !== null) return trial.isBooted ? null : trial.attempt
  // Also check the slot that boots next, because the update tool may have changed it before staging was interrupted.
  return turn.kind === 'staging' && next.slot !== null && next.slot !== booted.slot ? turn.attempt : null
}

export const armedVersionIn = ({ trial, booted, slots }: SlotStatus): string | null =>
  trial === null || trial.isBooted
    ? null
    : (slots.find(({ slot, digest }) => slot !== booted.slot && digest === trial.digest)?.version ?? null)

/** Whether a new image is still set to boot after its rollout step ended. Some systems need a reboot to undo that. */
export const isLeftArmed = (
  { trial, staged, booted }: SlotStatus,
  { stageArms, rollbackReboots }: EngineTraits,
): boolean =>
  trial?.isBooted === false ||
  (stageArms && rollbackReboots && staged !== null && staged.digest !== booted.digest)
