/** Derives the core's facts from the slots' status and the turn. */
import { isImageOf, type OsRelease } from '../../../core/plan/os.ts'
import type { EngineTraits, SlotStatus, StageTarget } from '../slot-engine.ts'
import type { RolloutStepMemory, Turn } from './rollout-step.ts'

export function inSlot({ booted, slots }: SlotStatus, target: OsRelease): StageTarget | null {
  const here = slots.find(
    ({ slot, digest, state }) => slot !== booted.slot && state === 'good' && isImageOf(target, digest),
  )
  if (here === undefined || here.digest === null) return null
  return { digest: here.digest, version: here.version, path: null, size: null, ref: null }
}

/** A failed trial takes its image along. */
export function stagedIn(
  { staged, trial }: SlotStatus,
  image: RolloutStepMemory['image'],
  stageArms: boolean,
): number | null {
  if (image === null || stageArms) return image?.number ?? null
  return staged?.digest === image.digest || trial?.digest === image.digest ? image.number : null
}

/** With the next boot set, or left to the reboot itself. */
export function drainedFor(turn: Turn, { trial }: SlotStatus, { armReboots }: EngineTraits): number | null {
  if (turn.kind !== 'ready' && turn.kind !== 'down') return null
  return turn.undoes !== null || armReboots || trial?.attempt === turn.attempt ? turn.attempt : null
}

/** The attempt whose image boots next, if that can be undone without a reboot. */
export function armedIn(
  turn: Turn,
  { trial, booted, next }: SlotStatus,
  { rollbackReboots }: EngineTraits,
): number | null {
  if (rollbackReboots) return null
  if (trial !== null) return trial.isBooted ? null : trial.attempt
  // The daemon was stopped while the system's tool staged, which arms.
  return turn.kind === 'staging' && next.slot !== null && next.slot !== booted.slot ? turn.attempt : null
}

export const armedVersionIn = ({ trial, booted, slots }: SlotStatus): string | null =>
  trial === null || trial.isBooted
    ? null
    : (slots.find(({ slot, digest }) => slot !== booted.slot && digest === trial.digest)?.version ?? null)

/** An image boots next although its turn has ended: some systems undo that only by a reboot. */
export const isLeftArmed = (
  { trial, staged, booted }: SlotStatus,
  { stageArms, rollbackReboots }: EngineTraits,
): boolean =>
  trial?.isBooted === false ||
  (stageArms && rollbackReboots && staged !== null && staged.digest !== booted.digest)
