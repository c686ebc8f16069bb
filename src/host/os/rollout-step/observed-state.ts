/** Derives this machine's reported OS upgrade status from the state of its slots and of its rollout step. */
import { isImageOf, type OsRelease } from '../../../core/plan/os.ts'
import type { EngineTraits, SlotStatus, StageTarget } from '../slot-engine.ts'
import type { RolloutStepMemory, RolloutStepState } from './record-file.ts'

/** Returns the target's image if a good inactive slot already holds it, so that it needs no download. */
export function findImageInSlots({ booted, slots }: SlotStatus, target: OsRelease): StageTarget | null {
  const slotWithImage = slots.find(
    ({ slot, digest, state }) => slot !== booted.slot && state === 'good' && isImageOf(target, digest),
  )
  if (slotWithImage === undefined || slotWithImage.digest === null) return null
  return { digest: slotWithImage.digest, version: slotWithImage.version, path: null, size: null, ref: null }
}

/**
 * Returns the recorded image, or null if `target` names a different image. The rollout number alone does not identify
 * an image, because a cluster that was recovered from an older plan uses the same numbers again.
 */
export const recordedImageOf = (
  target: OsRelease | null,
  image: RolloutStepMemory['image'],
): RolloutStepMemory['image'] => (target === null || isImageOf(target, image?.digest ?? null) ? image : null)

/**
 * Returns the number of the rollout whose image is staged, or null. An image that has failed its trial boot no longer
 * counts as staged.
 */
export function stagedRolloutOf(
  { staged, trial }: SlotStatus,
  image: RolloutStepMemory['image'],
  stageArms: boolean,
): number | null {
  if (image === null || stageArms) return image?.number ?? null
  return staged?.digest === image.digest || trial?.digest === image.digest ? image.number : null
}

/** Returns the attempt number of the current upgrade or rollback if the machine is ready to reboot, or else null. */
export function findDrainedLockId(
  state: RolloutStepState,
  { trial }: SlotStatus,
  { armReboots }: EngineTraits,
): number | null {
  if (state.kind !== 'ready' && state.kind !== 'down') return null
  // An upgrade is ready only once its trial boot is scheduled, unless scheduling it would already reboot.
  return state.undoes !== null || armReboots || trial?.attempt === state.attempt ? state.attempt : null
}

/**
 * Returns the attempt number of the OS upgrade that is selected for the next boot. Returns null if there is none, or if
 * undoing the selection would need a reboot.
 */
export function findArmedLockId(
  state: RolloutStepState,
  { trial, booted, next }: SlotStatus,
  { rollbackReboots }: EngineTraits,
): number | null {
  if (rollbackReboots) return null
  if (trial !== null) return trial.isBooted ? null : trial.attempt
  // An interrupted installation may have selected the new slot for the next boot before muster could record that.
  // Detect this case by comparing the next slot with the running slot.
  return state.kind === 'staging' && next.slot !== null && next.slot !== booted.slot ? state.attempt : null
}

/** Returns the version of the image whose trial boot is scheduled but has not begun, or null. */
export const armedVersionOf = ({ trial, booted, slots }: SlotStatus): string | null =>
  trial === null || trial.isBooted
    ? null
    : (slots.find(({ slot, digest }) => slot !== booted.slot && digest === trial.digest)?.version ?? null)

/**
 * Whether a new OS image is still selected for the next boot. This can outlast a cancelled rollout step, because some
 * update tools cannot undo the selection without a reboot.
 */
export const isLeftArmed = (
  { trial, staged, booted }: SlotStatus,
  { stageArms, rollbackReboots }: EngineTraits,
): boolean =>
  trial?.isBooted === false ||
  (stageArms && rollbackReboots && staged !== null && staged.digest !== booted.digest)
