/**
 * Defines the state machine of this machine's rollout step. The state is saved before the reboot, so that the daemon
 * resumes the step after a restart.
 *
 *     idle ─▶ staging ─▶ ready ─▶ down ═▶ trial ─▶ up                 the image is confirmed
 *                │         │        │       ├─▶ leaving ═▶ fallen     muster rolled the image back
 *                │         │        │       ╠════════════▶ fallen     the image crashed
 *                ▼         ▼        ▼       ╚═▶ again ─▶ ready        possible power cut: one retry per image
 *              withdrawn or refused                                   the step ended without a reboot
 *
 * A double line is a reboot. A power cut also leads from `ready` to `trial`. `staging` exists only on systems where
 * staging changes the next boot. A rollback has no trial: ready ─▶ down ═▶ up. The next step may start from any state
 * outside a trial.
 *
 * The slot status is the source of truth for what booted, and {@link RolloutStepRecord.look} applies it. All other
 * transitions use {@link RolloutStepRecord.move}, which only compiles for those listed in {@link Before}.
 */
import { isDeepStrictEqual } from 'node:util'
import { errorText } from '../../../core/base/error-text.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { Fallback, SlotStatus } from '../slot-engine.ts'
import { readRolloutStep, writeRolloutStep } from './record-file.ts'

interface Attempted {
  /** The attempt number, which increases across all rollout steps of this machine. */
  readonly attempt: number
}
/** A state that is valid only during the boot with the given ID. */
interface InBoot extends Attempted {
  readonly bootId: string | null
}
interface Directed extends Attempted {
  /** For a rollback, the upgrade attempt that is being undone. Null for an upgrade. */
  readonly undoes: number | null
}

export type RolloutStepState =
  | { readonly kind: 'idle' }
  /** The system's update tool is installing the image, which also sets the image to boot next. */
  | (InBoot & { readonly kind: 'staging' })
  /** The machine is drained and ready to reboot into the target image. */
  | (InBoot & Directed & { readonly kind: 'ready' })
  | (InBoot & Directed & { readonly kind: 'down' })
  /** The new image has booted and muster is running, but the image is not confirmed yet. */
  | (Attempted & {
      readonly kind: 'trial'
      readonly digest: string
      /** Whether muster requested the reboot. False if a power cut booted the new image early. */
      readonly isOrdered: boolean
      /** Whether the boot loader counts boot attempts, and so retries the image by itself. */
      readonly isCounted: boolean
    })
  /** The image failed its trial boot, but keeps running until the machine reboots. */
  | (InBoot & { readonly kind: 'leaving'; readonly isOrdered: boolean })
  | (InBoot & Directed & { readonly kind: 'up' })
  /** The trial boot will be retried, because a power cut may have caused its failure. */
  | (Attempted & { readonly kind: 'again'; readonly digest: string })
  /** The rollout step was cancelled, so running the old image does not mean that the new image failed. */
  | (Attempted & { readonly kind: 'withdrawn' })
  | (Attempted & { readonly kind: 'refused'; readonly reason: string })
  | (Attempted & { readonly kind: 'fallen'; readonly reason: string })

/** The states outside a trial boot. Only these states allow staging another image or changing the next boot. */
export type OffTrial = Exclude<RolloutStepState, { readonly kind: 'trial' | 'leaving' }>

export const isOnTrial = (turn: RolloutStepState): turn is Exclude<RolloutStepState, OffTrial> =>
  turn.kind === 'trial' || turn.kind === 'leaving'

interface Before {
  readonly staging: OffTrial['kind']
  readonly ready: OffTrial['kind']
  readonly down: 'ready'
  readonly up: 'down' | 'trial'
  readonly leaving: 'trial'
  readonly withdrawn: OffTrial['kind']
  readonly refused: OffTrial['kind']
}
type Reached = Extract<RolloutStepState, { readonly kind: keyof Before }>

export interface RolloutStepMemory {
  readonly turn: RolloutStepState
  /** The most recently staged image and the number of its rollout. */
  readonly image: { readonly number: number; readonly digest: string } | null
  /** Whether muster has drained this machine and has not uncordoned it yet. */
  readonly isEmpty: boolean
  /** The last trial boot that was retried. Each image gets only one retry. */
  readonly retried: { readonly digest: string; readonly attempt: number } | null
}

/**
 * The states that are entered only after they have been flushed to disk, because the next boot relies on them. All
 * other states are entered even if saving fails, so that a bad image that fills the disk can still be rolled back.
 */
const DURABLE_STATES: ReadonlySet<RolloutStepState['kind']> = new Set([
  'staging',
  'ready',
  'down',
  'again',
  'refused',
])

export class RolloutStepRecord {
  readonly #directory: string
  readonly #log: WriteLog
  #known: RolloutStepMemory

  private constructor(directory: string, known: RolloutStepMemory, log: WriteLog) {
    this.#directory = directory
    this.#known = known
    this.#log = log
  }

  static async open(directory: string, log: WriteLog): Promise<RolloutStepRecord> {
    return new RolloutStepRecord(directory, await readRolloutStep(directory), log)
  }

  get turn(): RolloutStepState {
    return this.#known.turn
  }

  get image(): RolloutStepMemory['image'] {
    return this.#known.image
  }

  get isEmpty(): boolean {
    return this.#known.isEmpty
  }

  async note(changes: Partial<Pick<RolloutStepMemory, 'image' | 'isEmpty'>>): Promise<void> {
    await this.#save({ ...this.#known, ...changes })
  }

  /** Performs a state transition. `from` must be the current state, and only valid transitions compile. */
  async move<To extends Reached>(
    from: Extract<RolloutStepState, { readonly kind: Before[To['kind']] }>,
    to: To,
  ): Promise<void> {
    if (from !== this.turn)
      throw new RangeError(`the rollout step is already ${this.turn.kind}, so it cannot become ${to.kind}`)
    await this.#setState(to)
  }

  async look(status: SlotStatus): Promise<void> {
    const { turn, retried } = this.#known
    const { trial, fallback } = status
    if (trial?.isBooted === true) await this.#setState(onTrial(turn, trial))
    else if (fallback !== null && isNewFallback(turn, fallback, status.bootId)) {
      const { attempt, from: digest, reason } = fallback
      if (retried?.digest === digest || !mayRepeat(turn, fallback))
        await this.#setState({ kind: 'fallen', attempt, reason: reasonOf(fallback) })
      else {
        await this.#setState({ kind: 'again', attempt, digest })
        this.#log('warn', 'slots.second-try', { attempt, reason })
      }
    } else await this.#setState(afterBoot(turn, status.bootId))
  }

  async #setState(turn: RolloutStepState): Promise<void> {
    if (isDeepStrictEqual(turn, this.turn)) return
    const again = turn.kind === 'again' ? { digest: turn.digest, attempt: turn.attempt } : null
    const known = { ...this.#known, turn, retried: again ?? this.#known.retried }
    if (DURABLE_STATES.has(turn.kind)) return await this.#save(known)
    this.#known = known
    await this.#save(known).catch((error: unknown) => {
      this.#log('warn', 'slots.not-noted', { message: errorText(error) })
    })
  }

  async #save(known: RolloutStepMemory): Promise<void> {
    await writeRolloutStep(this.#directory, known)
    this.#known = known
  }
}

type Trial = NonNullable<SlotStatus['trial']>

function onTrial(turn: RolloutStepState, { attempt, digest, triesLeft }: Trial): RolloutStepState {
  const isSame = turn.kind !== 'idle' && turn.attempt === attempt
  const wasOrdered = 'isOrdered' in turn ? turn.isOrdered : turn.kind === 'down' || turn.kind === 'up'
  return { kind: 'trial', attempt, digest, isOrdered: isSame && wasOrdered, isCounted: triesLeft !== null }
}

/** Whether a fallback to the old OS image belongs to the latest rollout step, or to a later step that was not saved. */
function isNewFallback(turn: RolloutStepState, { attempt }: Fallback, bootId: string | null): boolean {
  // A rollout step that began in this boot has not rebooted yet, so it cannot have caused the fallback.
  if ('bootId' in turn && turn.bootId === bootId) return false
  if (turn.kind === 'idle' || attempt > turn.attempt) return true
  const isOver = turn.kind === 'again' || turn.kind === 'withdrawn' || turn.kind === 'refused'
  return attempt === turn.attempt && !isOver
}

/**
 * Returns whether a failed trial boot may be retried. If muster started in the new image and did not reject it, the
 * cause may have been a power cut, which the boot loader cannot tell from a crash. The retry needs the servers'
 * permission to reboot again.
 */
function mayRepeat(turn: RolloutStepState, { attempt, reason }: Fallback): boolean {
  if (reason === 'unhealthy' || reason === 'unreadable') return false
  const isSameAttempt = turn.kind !== 'idle' && turn.attempt === attempt
  if (isSameAttempt && (turn.kind === 'leaving' || turn.kind === 'fallen')) return false
  return reason === 'never-armed' || (isSameAttempt && turn.kind === 'trial' && !turn.isCounted)
}

/** Formats a fallback reason for display, such as `never armed: the power was cut …`. */
const reasonOf = ({ reason, evidence }: Fallback): string =>
  `${reason.replace('-', ' ')}${evidence === '' ? '' : `: ${evidence}`}`

/**
 * Returns the state of a cancelled rollout step. If the step was a rollback, the state refers to the upgrade attempt
 * that was being undone, so that this upgrade is not reported as failed.
 */
export const withdrawn = (
  turn: Exclude<RolloutStepState, { readonly kind: 'idle' }>,
): RolloutStepState & { kind: 'withdrawn' } => ({
  kind: 'withdrawn',
  attempt: ('undoes' in turn ? turn.undoes : null) ?? turn.attempt,
})

/** Returns the next state of the rollout step when no trial boot is running and none has just failed. */
function afterBoot(turn: RolloutStepState, bootId: string | null): RolloutStepState {
  switch (turn.kind) {
    case 'staging':
    case 'ready':
    case 'leaving':
      return turn.bootId === bootId ? turn : withdrawn(turn)
    case 'down':
      return turn.bootId === bootId ? turn : { ...turn, kind: 'up' }
    case 'trial':
      return { kind: 'up', attempt: turn.attempt, bootId: null, undoes: null }
    case 'fallen':
      return withdrawn(turn)
    default:
      return turn
  }
}
