/**
 * Stores the state of the rollout step in a format that all releases can read, because a machine may fall back to an
 * older muster or be updated during the step.
 *
 *     rollout.json   the actions completed for each attempt
 *     second-try     the progress of the last trial boot (releases before e5018a46 reject new keys in rollout.json)
 */

import { join } from 'node:path'
import * as z from 'zod'
import { writeDurably } from '../../base/files/durable-file.ts'
import { readJsonFile } from '../../base/files/json.ts'

const attemptSchema = z.number().int()
const inBootSchema = z.strictObject({ attempt: attemptSchema, bootId: z.string().nullable() })

const rolloutSchema = z.strictObject({
  /** The image that was last written to a slot, and the number of its rollout. */
  staged: z.strictObject({ number: z.number().int(), digest: z.string() }).nullable(),
  /** The upgrade attempt for which the node was drained. `isBack` is true if the attempt is a rollback. */
  emptied: inBootSchema.extend({ isBack: z.boolean().default(false) }).nullable(),
  /** Whether muster has drained the node and has not uncordoned it yet. */
  isEmpty: z.boolean(),
  rebooted: inBootSchema.nullable().catch(null),
  /** The upgrade attempt whose image failed its trial boot and was rolled back. */
  givenUp: inBootSchema.nullable().default(null),
  /** The number and error of the last OS upgrade attempt that failed before the reboot into the new image. */
  refused: z.strictObject({ attempt: attemptSchema, reason: z.string() }).nullable().default(null),
  /** The upgrade attempt that was cancelled, recorded so that running the old image is not mistaken for a failure. */
  takenBack: attemptSchema.nullable().default(null),
  /** The upgrade attempt whose image is being installed, on systems where installing also selects the next boot. */
  staging: inBootSchema.optional(),
})
type Rollout = z.infer<typeof rolloutSchema>

const secondTrySchema = z.object({
  digest: z.string(),
  /** The last upgrade attempt in which the new image booted far enough for muster to start. */
  ran: attemptSchema.nullable(),
  /** The upgrade attempt whose trial boot was retried. */
  again: attemptSchema.nullable(),
})
type SecondTry = z.infer<typeof secondTrySchema>

const ROLLOUT_FILE = 'rollout.json'
const SECOND_TRY_FILE = 'second-try'

/**
 * Loads the saved state of the rollout step. An unreadable file counts as empty, which is safe because every action
 * also checks the actual state of the OS slots.
 */
export function readRolloutStep(directory: string): RolloutStepMemory {
  const rollout = readJsonFile(join(directory, ROLLOUT_FILE), rolloutSchema)
  const secondTry = readJsonFile(join(directory, SECOND_TRY_FILE), secondTrySchema)
  const retried =
    secondTry === null || secondTry.again === null
      ? null
      : { digest: secondTry.digest, attempt: secondTry.again }

  const state = decodeState(rollout ?? NO_ACTIONS, secondTry)
  return { state, image: rollout?.staged ?? null, isDrained: rollout?.isEmpty ?? false, retried }
}

/**
 * Saves this machine's OS upgrade progress to two files: rollout.json, and `second-try`, which records that a failed
 * boot is being retried. rollout.json must be written first. Otherwise a power cut between the writes could leave the
 * first try's reboot in rollout.json, and muster would mistake it for the retry's reboot.
 */
export async function writeRolloutStep(directory: string, memory: RolloutStepMemory): Promise<void> {
  await writeDurably(join(directory, ROLLOUT_FILE), JSON.stringify(encodeRollout(memory)))
  const secondTry = encodeSecondTry(memory)
  if (secondTry !== null) await writeDurably(join(directory, SECOND_TRY_FILE), JSON.stringify(secondTry))
}

type CompletedActions = Omit<Rollout, 'staged' | 'isEmpty'>
const NO_ACTIONS: CompletedActions = {
  emptied: null,
  rebooted: null,
  givenUp: null,
  refused: null,
  takenBack: null,
}

const encodeRollout = ({ state, image, isDrained }: RolloutStepMemory): Rollout => ({
  staged: image,
  isEmpty: isDrained,
  ...NO_ACTIONS,
  ...encodeState(state),
})

/** Converts a rollout step's state to the fields of rollout.json, where a null boot ID means "in an earlier boot". */
function encodeState(state: RolloutStepState): Partial<CompletedActions> {
  if (state.kind === 'idle') return {}

  const { attempt } = state
  const inEarlierBoot = { attempt, bootId: null }
  switch (state.kind) {
    case 'staging':
      return { staging: { attempt, bootId: state.bootId } }
    case 'ready':
    case 'down': {
      const inThisBoot = { attempt, bootId: state.bootId }
      const emptied = { ...inThisBoot, isBack: state.undoes !== null }
      return { emptied, rebooted: state.kind === 'down' ? inThisBoot : null, takenBack: state.undoes }
    }
    case 'up':
      return { rebooted: { attempt, bootId: state.bootId }, takenBack: state.undoes }
    case 'trial':
      return {
        emptied: { ...inEarlierBoot, isBack: false },
        rebooted: state.isOrdered ? inEarlierBoot : null,
      }
    case 'leaving':
      return { givenUp: { attempt, bootId: state.bootId }, rebooted: state.isOrdered ? inEarlierBoot : null }
    case 'fallen':
      return { givenUp: inEarlierBoot }
    case 'withdrawn':
      return { takenBack: attempt }
    case 'refused':
      return { refused: { attempt, reason: state.reason } }
    case 'again':
      return {}
  }
}

/** Returns the content of the file that tracks the retry of a failed trial boot, or null if it needs no update. */
function encodeSecondTry({ state, retried }: RolloutStepMemory): SecondTry | null {
  if (state.kind === 'again') return { digest: state.digest, ran: state.attempt, again: state.attempt }
  if (state.kind !== 'trial' || state.isCounted) return null
  const { digest, attempt: ran } = state
  return { digest, ran, again: retried?.digest === digest ? retried.attempt : null }
}

/**
 * Reconstructs the state of the rollout step from its files. Each stored field names the upgrade attempt that it
 * belongs to, and the highest attempt number identifies the current attempt.
 */
function decodeState(completed: CompletedActions, secondTry: SecondTry | null): RolloutStepState {
  const { emptied, rebooted, givenUp, refused, takenBack, staging } = completed
  const actionAttempts = [emptied, rebooted, givenUp, refused, staging].map((action) => action?.attempt)
  const attempts = [...actionAttempts, takenBack, secondTry?.ran, secondTry?.again].filter(
    (candidate) => candidate != null,
  )
  if (attempts.length === 0) return { kind: 'idle' }

  const attempt = Math.max(...attempts)
  const isOrdered = rebooted?.attempt === attempt
  if (refused?.attempt === attempt) return { kind: 'refused', attempt, reason: refused.reason }
  if (givenUp?.attempt === attempt) return { kind: 'leaving', attempt, bootId: givenUp.bootId, isOrdered }
  if (takenBack === attempt) return { kind: 'withdrawn', attempt }
  if (secondTry?.ran === attempt && secondTry.again !== attempt) {
    return { kind: 'trial', attempt, digest: secondTry.digest, isOrdered, isCounted: false }
  }
  if (emptied?.attempt === attempt) {
    const { bootId, isBack } = emptied
    // If this step is a rollback (`isBack`), `undoes` is the number of the upgrade that it reverts. It defaults to 0,
    // because older muster releases may not save that number until the reboot.
    return { kind: isOrdered ? 'down' : 'ready', attempt, bootId, undoes: isBack ? (takenBack ?? 0) : null }
  }
  if (isOrdered) return { kind: 'up', attempt, bootId: rebooted.bootId, undoes: takenBack }
  if (staging?.attempt === attempt) return { kind: 'staging', attempt, bootId: staging.bootId }
  return { kind: 'again', attempt, digest: secondTry?.digest ?? '' }
}

interface WithAttempt {
  /** The ID of the rollout step in which this machine upgrades or rolls back. It increases across rollouts. */
  readonly attempt: number
}
/** A rollout step state that is valid only until the next reboot, which is detected by a changed boot ID. */
interface WithBootId extends WithAttempt {
  readonly bootId: string | null
}
interface WithUndoneAttempt extends WithAttempt {
  /** For a rollback, the upgrade attempt that is being undone. Null for an upgrade. */
  readonly undoes: number | null
}

export type RolloutStepState =
  | { readonly kind: 'idle' }
  /** The system's update tool is installing the image, which also sets the image to boot next. */
  | (WithBootId & { readonly kind: 'staging' })
  /** The machine is drained and ready to reboot into the target image. */
  | (WithBootId & WithUndoneAttempt & { readonly kind: 'ready' })
  /** The reboot has been requested. */
  | (WithBootId & WithUndoneAttempt & { readonly kind: 'down' })
  /** The new image has booted and muster is running, but the image is not confirmed yet. */
  | (WithAttempt & {
      readonly kind: 'trial'
      readonly digest: string
      /**
       * Whether muster requested the reboot into the new image. False after an unplanned reboot, such as a power cut.
       */
      readonly isOrdered: boolean
      /** Whether the boot loader counts boot attempts, and so retries the image by itself. */
      readonly isCounted: boolean
    })
  /** The image failed its trial boot, but keeps running until the machine reboots. */
  | (WithBootId & { readonly kind: 'leaving'; readonly isOrdered: boolean })
  /** The machine has rebooted, and no image is on trial. */
  | (WithBootId & WithUndoneAttempt & { readonly kind: 'up' })
  /** The trial boot will be retried, because a power cut may have caused its failure. */
  | (WithAttempt & { readonly kind: 'again'; readonly digest: string })
  /** This machine's upgrade was cancelled. Booting the old OS image is then normal, and does not count as a failure. */
  | (WithAttempt & { readonly kind: 'withdrawn' })
  /** The step failed before the reboot. */
  | (WithAttempt & { readonly kind: 'refused'; readonly reason: string })
  /** The new image failed, and the machine runs the previous image again. */
  | (WithAttempt & { readonly kind: 'fallen'; readonly reason: string })

export interface RolloutStepMemory {
  readonly state: RolloutStepState
  /** The digest of the OS image that was last written to a slot, and the number of the rollout that requested it. */
  readonly image: { readonly number: number; readonly digest: string } | null
  /** Whether muster has drained this machine and has not uncordoned it yet. */
  readonly isDrained: boolean
  /** The last trial boot that was retried. Each image gets only one retry. */
  readonly retried: { readonly digest: string; readonly attempt: number } | null
}
