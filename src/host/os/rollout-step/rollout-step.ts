/**
 * This machine's turn to boot another image, as one value. It is on disk before the machine goes down, so the
 * next daemon, or the next boot, continues from here.
 *
 *     idle ─▶ staging ─▶ ready ─▶ down ═▶ trial ─▶ up                 the image is kept
 *                │         │        │       ├─▶ leaving ═▶ fallen     it was given up
 *                │         │        │       ╠════════════▶ fallen     it died
 *                ▼         ▼        ▼       ╚═▶ again ─▶ ready        perhaps a power cut: one retry per image
 *              withdrawn or refused                                   the turn ended without a reboot
 *
 * A double line is a boot; a power cut also takes `ready` to `trial`. `staging` exists only where staging
 * arms. A rollback has no trial: ready ─▶ down ═▶ up. The next turn may start from any state without a trial.
 *
 * The slots know what boots and runs, even if muster did not see it, so {@link RolloutStepRecord.look} believes
 * them. All else goes through {@link RolloutStepRecord.move}, and a move that is not in {@link Before} does not
 * compile.
 */
import { isDeepStrictEqual } from 'node:util'
import { errorText } from '../../../core/base/error-text.ts'
import type { WriteLog } from '../../base/log/log.ts'
import type { Fallback, SlotStatus } from '../slot-engine.ts'
import { readRolloutStep, writeRolloutStep } from './record-file.ts'

interface Attempted {
  /** Over all turns of a machine. */
  readonly attempt: number
}
/** Valid only in this boot. */
interface InBoot extends Attempted {
  readonly bootId: string | null
}
interface Directed extends Attempted {
  /** The attempt that a rollback undoes. */
  readonly undoes: number | null
}

export type Turn =
  | { readonly kind: 'idle' }
  /** By the system's tool, which arms. */
  | (InBoot & { readonly kind: 'staging' })
  /** The next boot is set, or left to the reboot itself. */
  | (InBoot & Directed & { readonly kind: 'ready' })
  | (InBoot & Directed & { readonly kind: 'down' })
  /** The new image runs, with muster. */
  | (Attempted & {
      readonly kind: 'trial'
      readonly digest: string
      /** False: the power was cut while arming. */
      readonly isOrdered: boolean
      /** The boot loader allows more than one boot. */
      readonly isCounted: boolean
    })
  /** Given up, but still running. */
  | (InBoot & { readonly kind: 'leaving'; readonly isOrdered: boolean })
  | (InBoot & Directed & { readonly kind: 'up' })
  /** Perhaps after a power cut. */
  | (Attempted & { readonly kind: 'again'; readonly digest: string })
  /** That the image does not run is no failure. */
  | (Attempted & { readonly kind: 'withdrawn' })
  | (Attempted & { readonly kind: 'refused'; readonly reason: string })
  | (Attempted & { readonly kind: 'fallen'; readonly reason: string })

/** Only in these may another image be staged or armed. */
export type OffTrial = Exclude<Turn, { readonly kind: 'trial' | 'leaving' }>

export const isOnTrial = (turn: Turn): turn is Exclude<Turn, OffTrial> =>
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
type Reached = Extract<Turn, { readonly kind: keyof Before }>

export interface RolloutStepMemory {
  readonly turn: Turn
  /** Staged last, with its rollout. */
  readonly image: { readonly number: number; readonly digest: string } | null
  /** muster drained this machine, and has not undone it. */
  readonly isEmpty: boolean
  /** The last repeated trial. */
  readonly retried: { readonly digest: string; readonly attempt: number } | null
}

/**
 * The next boot relies on these, so they count only after fsync. The others hold even if the disk is full:
 * the image to be given up may have filled it.
 */
const LASTING: ReadonlySet<Turn['kind']> = new Set(['staging', 'ready', 'down', 'again', 'refused'])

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

  get turn(): Turn {
    return this.#known.turn
  }

  get image(): RolloutStepMemory['image'] {
    return this.#known.image
  }

  get isEmpty(): boolean {
    return this.#known.isEmpty
  }

  async note(changes: Partial<Pick<RolloutStepMemory, 'image' | 'isEmpty'>>): Promise<void> {
    await this.#keep({ ...this.#known, ...changes })
  }

  /** @param from the current turn: only allowed moves compile */
  async move<To extends Reached>(
    from: Extract<Turn, { readonly kind: Before[To['kind']] }>,
    to: To,
  ): Promise<void> {
    if (from !== this.turn)
      throw new RangeError(`the turn is ${this.turn.kind} by now: it cannot be ${to.kind}`)
    await this.#become(to)
  }

  async look(status: SlotStatus): Promise<void> {
    const { turn, retried } = this.#known
    const { trial, fallback } = status
    if (trial?.isBooted === true) await this.#become(onTrial(turn, trial))
    else if (fallback !== null && isNews(turn, fallback, status.bootId)) {
      const { attempt, from: digest, reason } = fallback
      if (retried?.digest === digest || !mayRepeat(turn, fallback))
        await this.#become({ kind: 'fallen', attempt, reason: reasonOf(fallback) })
      else {
        await this.#become({ kind: 'again', attempt, digest })
        this.#log('warn', 'slots.second-try', { attempt, reason })
      }
    } else await this.#become(afterBoot(turn, status.bootId))
  }

  async #become(turn: Turn): Promise<void> {
    if (isDeepStrictEqual(turn, this.turn)) return
    const again = turn.kind === 'again' ? { digest: turn.digest, attempt: turn.attempt } : null
    const known = { ...this.#known, turn, retried: again ?? this.#known.retried }
    if (LASTING.has(turn.kind)) return await this.#keep(known)
    this.#known = known
    await this.#keep(known).catch((error: unknown) => {
      this.#log('warn', 'slots.not-noted', { message: errorText(error) })
    })
  }

  async #keep(known: RolloutStepMemory): Promise<void> {
    await writeRolloutStep(this.#directory, known)
    this.#known = known
  }
}

type Trial = NonNullable<SlotStatus['trial']>

function onTrial(turn: Turn, { attempt, digest, triesLeft }: Trial): Turn {
  const isSame = turn.kind !== 'idle' && turn.attempt === attempt
  const wasOrdered = 'isOrdered' in turn ? turn.isOrdered : turn.kind === 'down' || turn.kind === 'up'
  return { kind: 'trial', attempt, digest, isOrdered: isSame && wasOrdered, isCounted: triesLeft !== null }
}

/** News about the last turn, or about a later one that was never recorded. */
function isNews(turn: Turn, { attempt }: Fallback, bootId: string | null): boolean {
  // The turn began in this boot: its outcome is still to come, and this fallback is an older one.
  if ('bootId' in turn && turn.bootId === bootId) return false
  if (turn.kind === 'idle' || attempt > turn.attempt) return true
  const isOver = turn.kind === 'again' || turn.kind === 'withdrawn' || turn.kind === 'refused'
  return attempt === turn.attempt && !isOver
}

/**
 * To the boot loader a power cut looks like an image that died. If muster ran in the trial and nobody gave it
 * up, the image may be fine. It may also be what killed the machine, so it gets one more trial, with new
 * permits.
 */
function mayRepeat(turn: Turn, { attempt, reason }: Fallback): boolean {
  if (reason === 'unhealthy' || reason === 'unreadable') return false
  const isOfTurn = turn.kind !== 'idle' && turn.attempt === attempt
  if (isOfTurn && (turn.kind === 'leaving' || turn.kind === 'fallen')) return false
  return reason === 'never-armed' || (isOfTurn && turn.kind === 'trial' && !turn.isCounted)
}

/** Reads like `never armed: the power was cut …`. */
const reasonOf = ({ reason, evidence }: Fallback): string =>
  `${reason.replace('-', ' ')}${evidence === '' ? '' : `: ${evidence}`}`

/** For a rollback, the undone attempt must not count as a failure. */
export const withdrawn = (turn: Exclude<Turn, { readonly kind: 'idle' }>): Turn & { kind: 'withdrawn' } => ({
  kind: 'withdrawn',
  attempt: ('undoes' in turn ? turn.undoes : null) ?? turn.attempt,
})

/** If there is neither a trial nor a fallback. */
function afterBoot(turn: Turn, bootId: string | null): Turn {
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
