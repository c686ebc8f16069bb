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
 * The slot status is the source of truth for what booted, and {@link RolloutStepRecord.observe} applies it. All other
 * transitions use {@link RolloutStepRecord.move}, which only compiles for those listed in {@link AllowedSources}.
 */
import { isDeepStrictEqual } from 'node:util'
import { errorText } from '../../../core/base/error-text.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { Fallback, SlotStatus } from '../slot-engine.ts'
import {
  type RolloutStepMemory,
  type RolloutStepState,
  readRolloutStep,
  writeRolloutStep,
} from './record-file.ts'

/**
 * The upgrade states in which the machine is not running an unconfirmed OS image. Only these states allow installing
 * another image or changing what boots next.
 */
export type OffTrial = Exclude<RolloutStepState, { readonly kind: 'trial' | 'leaving' }>

export const isOnTrial = (state: RolloutStepState): state is Exclude<RolloutStepState, OffTrial> =>
  state.kind === 'trial' || state.kind === 'leaving'

/** Maps each state to the states from which a move to it is allowed. */
interface AllowedSources {
  readonly staging: OffTrial['kind']
  readonly ready: OffTrial['kind']
  readonly down: 'ready'
  readonly up: 'down' | 'trial'
  readonly leaving: 'trial'
  readonly withdrawn: OffTrial['kind']
  readonly refused: OffTrial['kind']
}
type MoveTarget = Extract<RolloutStepState, { readonly kind: keyof AllowedSources }>

/**
 * A transition to one of these states fails unless the state is saved to disk, because the next boot relies on it.
 * Other transitions ignore write errors, so that a bad image that fills the disk can still be rolled back.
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
  #memory: RolloutStepMemory

  constructor(directory: string, log: WriteLog) {
    this.#directory = directory
    this.#memory = readRolloutStep(directory)
    this.#log = log
  }

  get state(): RolloutStepState {
    return this.#memory.state
  }

  get image(): RolloutStepMemory['image'] {
    return this.#memory.image
  }

  get isDrained(): boolean {
    return this.#memory.isDrained
  }

  async update(changes: Partial<Pick<RolloutStepMemory, 'image' | 'isDrained'>>): Promise<void> {
    await this.#save({ ...this.#memory, ...changes })
  }

  /** Moves the rollout step from its current state `from` to the state `to`. Invalid transitions are type errors. */
  async move<To extends MoveTarget>(
    from: Extract<RolloutStepState, { readonly kind: AllowedSources[To['kind']] }>,
    to: To,
  ): Promise<void> {
    if (from !== this.state) {
      throw new RangeError(`the rollout step is already ${this.state.kind}, so it cannot become ${to.kind}`)
    }
    await this.#setState(to)
  }

  /** Applies the transitions that follow from the slot status: a trial boot, a fallback, or an ordinary reboot. */
  async observe(status: SlotStatus): Promise<void> {
    const { state, retried } = this.#memory
    const { trial, fallback } = status
    if (trial?.isBooted === true) {
      await this.#setState(computeTrialState(state, trial))
    } else if (fallback !== null && isNewFallback(state, fallback, status.bootId)) {
      const { attempt, from: digest, reason } = fallback
      if (retried?.digest === digest || !mayRepeat(state, fallback)) {
        await this.#setState({ kind: 'fallen', attempt, reason: formatFallbackReason(fallback) })
      } else {
        await this.#setState({ kind: 'again', attempt, digest })
        this.#log('warn', 'slots.second-try', { attempt, reason })
      }
    } else {
      await this.#setState(stateAfterBoot(state, status.bootId))
    }
  }

  async #setState(state: RolloutStepState): Promise<void> {
    if (isDeepStrictEqual(state, this.state)) return

    const retry = state.kind === 'again' ? { digest: state.digest, attempt: state.attempt } : null
    const memory = { ...this.#memory, state, retried: retry ?? this.#memory.retried }
    if (DURABLE_STATES.has(state.kind)) return await this.#save(memory)

    this.#memory = memory
    await this.#save(memory).catch((error: unknown) => {
      this.#log('warn', 'slots.not-noted', { message: errorText(error) })
    })
  }

  async #save(memory: RolloutStepMemory): Promise<void> {
    await writeRolloutStep(this.#directory, memory)
    this.#memory = memory
  }
}

type Trial = NonNullable<SlotStatus['trial']>

function computeTrialState(state: RolloutStepState, { attempt, digest, triesLeft }: Trial): RolloutStepState {
  const isSameAttempt = state.kind !== 'idle' && state.attempt === attempt
  // A boot is "ordered" if muster requested the reboot.
  const wasOrdered = 'isOrdered' in state ? state.isOrdered : state.kind === 'down' || state.kind === 'up'
  return {
    kind: 'trial',
    attempt,
    digest,
    isOrdered: isSameAttempt && wasOrdered,
    isCounted: triesLeft !== null,
  }
}

/** Returns whether a fallback to the old OS image is a new failure, and not left over from an earlier rollout step. */
function isNewFallback(state: RolloutStepState, { attempt }: Fallback, bootId: string | null): boolean {
  // The current upgrade has not rebooted the machine yet, so the failed boot must belong to an earlier upgrade.
  if ('bootId' in state && state.bootId === bootId) return false
  if (state.kind === 'idle' || attempt > state.attempt) return true
  const isStepOver = state.kind === 'again' || state.kind === 'withdrawn' || state.kind === 'refused'
  return attempt === state.attempt && !isStepOver
}

/**
 * Returns whether a failed trial boot may be retried. If muster started in the new image and did not reject it, the
 * cause may have been a power cut, which the boot loader cannot tell from a crash. The retry needs the servers'
 * permission to reboot again.
 */
function mayRepeat(state: RolloutStepState, { attempt, reason }: Fallback): boolean {
  if (reason === 'unhealthy' || reason === 'unreadable') return false
  const isSameAttempt = state.kind !== 'idle' && state.attempt === attempt
  if (isSameAttempt && (state.kind === 'leaving' || state.kind === 'fallen')) return false
  return reason === 'never-armed' || (isSameAttempt && state.kind === 'trial' && !state.isCounted)
}

/** Formats a fallback reason for display, such as `never armed: the power was cut …`. */
const formatFallbackReason = ({ reason, evidence }: Fallback): string =>
  `${reason.replace('-', ' ')}${evidence === '' ? '' : `: ${evidence}`}`

/**
 * Builds the state of a cancelled rollout step. For a cancelled rollback, it records the number of the upgrade that was
 * being undone, so that a later boot of the old OS image is not reported as a failure of that upgrade.
 */
export const toWithdrawnState = (
  state: Exclude<RolloutStepState, { readonly kind: 'idle' }>,
): RolloutStepState & { kind: 'withdrawn' } => ({
  kind: 'withdrawn',
  attempt: ('undoes' in state ? state.undoes : null) ?? state.attempt,
})

/**
 * Advances the rollout step's state after a possible reboot, which is detected by a changed boot ID. The caller handles
 * the cases in which a new OS image is still unconfirmed or has just failed.
 */
function stateAfterBoot(state: RolloutStepState, bootId: string | null): RolloutStepState {
  switch (state.kind) {
    case 'staging':
    case 'ready':
    case 'leaving':
      return state.bootId === bootId ? state : toWithdrawnState(state)
    case 'down':
      return state.bootId === bootId ? state : { ...state, kind: 'up' }
    case 'trial':
      return { kind: 'up', attempt: state.attempt, bootId: null, undoes: null }
    case 'fallen':
      return toWithdrawnState(state)
    default:
      return state
  }
}
