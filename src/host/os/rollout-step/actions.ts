/**
 * Carries out one step of the core's order. It may be interrupted anywhere, and is ordered again until the
 * facts show that it is done.
 */
import { isImageOf, type OsOrder, type OsRelease } from '../../../core/plan/os.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { DrainError, type NodeDrainer, PodsRemainError } from '../../distribution/node-drainer.ts'
import { type SlotEngine, SlotError, type SlotStatus, type StageTarget } from '../slot-engine.ts'
import { armedIn, drainedFor, inSlot, isLeftArmed, stagedIn } from './facts.ts'
import { RebootRequest } from './reboot.ts'
import { RecoveryRenewal } from './recovery.ts'
import { isOnTrial, type OffTrial, type RolloutStepRecord, type Turn, withdrawn } from './rollout-step.ts'

export interface CarriedConfig {
  /** @throws SlotError if what this file brings must not get into a slot */
  admit(system: string): void
  /** Why it must not pass its trial. */
  fault(): string | null
  keep(): void
  undo(): void
}

export interface RolloutStepActionsOptions {
  readonly engine: SlotEngine
  readonly drainer: NodeDrainer
  /** Whether pods cannot start or be reached on the running system. */
  readonly isBroken?: (() => boolean) | undefined
  reboot(): Promise<void>
  /** Null if muster would judge the staged image, or nobody can tell. */
  stagedImageError(): Promise<SlotError | null>
  /** The cloud-config that the running image may have brought. */
  readonly carried?: CarriedConfig | undefined
  readonly log: WriteLog
  readonly downMs?: number
}

export interface StepContext {
  readonly signal: AbortSignal
  fetch(target: OsRelease): Promise<StageTarget>
}

export class RolloutStepActions {
  readonly #options: RolloutStepActionsOptions
  readonly #record: RolloutStepRecord
  readonly #recovery: RecoveryRenewal
  readonly #goingDown: RebootRequest

  constructor(options: RolloutStepActionsOptions, record: RolloutStepRecord) {
    this.#options = options
    this.#record = record
    this.#recovery = new RecoveryRenewal(options)
    this.#goingDown = new RebootRequest(options)
  }

  async carryOut({ number, target, step }: OsOrder, ordered: StepContext): Promise<void> {
    if (step.kind === 'wait') return
    const { engine, log } = this.#options
    const status = await engine.status()
    await this.#record.look(status)
    const { turn } = this.#record
    switch (step.kind) {
      case 'rest':
        await this.#withdraw()
        if (isLeftArmed(await engine.status(), engine.declares))
          throw new SlotError(
            'MUSTER_E_SLOT_LATER',
            'the image of a turn that has ended boots next, and only another reboot can undo that on this system',
            'do not reboot this machine, or go back to the former image with `muster upgrade`',
          )
        this.#keepCarried(status)
        await this.#recovery.renew()
        return
      case 'stage':
        await this.#withdraw()
        this.#keepCarried(status)
        if (target !== null) await this.#stage(number, target, ordered)
        return
      case 'drain':
        if (isOnTrial(turn) || hasFailed(turn, step.attempt)) return
        if (drainedFor(turn, status, engine.declares) === step.attempt) return
        if (turn.kind === 'up' && turn.attempt === step.attempt && turn.bootId !== status.bootId)
          await this.#refuse(step.attempt, target === null ? SAME_AGAIN : NOT_BOOTED)
        else if (target === null) await this.#prepareWayBack(step.attempt, status, ordered)
        else await this.#prepare(number, step.attempt, target, status, ordered)
        return
      case 'refuse':
        if (isOnTrial(turn)) return
        await this.#disarm()
        await this.#refuse(step.attempt, step.reason)
        return
      case 'reboot':
        await this.#reboot(step.attempt, status)
        return
      case 'confirm':
        // It was given up: the core orders a reboot.
        if (turn.kind !== 'trial' || turn.attempt !== step.attempt) return
        await engine.confirm(step.attempt)
        await this.#record.move(turn, { kind: 'up', attempt: step.attempt, bootId: null, undoes: null })
        log('info', 'slots.confirmed', { attempt: step.attempt })
        return
      case 'disown':
        if (!engine.declares.rollbackReboots) await this.#giveUp(step.attempt, step.reason, status)
        return
      case 'rollback':
        if (await this.#giveUp(step.attempt, step.reason, status))
          await this.#goingDown.order(step.attempt, engine.declares.rollbackReboots)
        return
    }
  }

  /** Only of an image that has passed its trial, and boots next time too. */
  #keepCarried({ trial, reversible, booted, next }: SlotStatus): void {
    if (trial === null && reversible !== null && next.slot === booted.slot) this.#options.carried?.keep()
  }

  // --- before the reboot -----------------------------------------------------------------------------------

  /** As early as the system allows. */
  async #stage(number: number, target: OsRelease, { fetch }: StepContext): Promise<void> {
    const { engine, log, stagedImageError } = this.#options
    const { stageArms } = engine.declares
    const status = await engine.status()
    if (stagedIn(status, this.#record.image, stageArms) === number || isImageOf(target, status.booted.digest))
      return
    const image = (stageArms ? null : inSlot(status, target)) ?? (await fetch(target))
    if (image.path !== null) this.#options.carried?.admit(image.path)
    if (stageArms) await engine.prefetch?.(image)
    else {
      await engine.stage(image)
      const unjudged = await stagedImageError()
      if (unjudged !== null) throw unjudged
    }
    await this.#record.note({ image: { number, digest: image.digest } })
    log('info', 'slots.staged', { number, digest: image.digest })
  }

  async #prepare(
    number: number,
    attempt: number,
    target: OsRelease,
    status: SlotStatus,
    ordered: StepContext,
  ): Promise<void> {
    const { engine } = this.#options
    const { stageArms, armReboots, rollbackReboots } = engine.declares
    const { image } = this.#record
    if (image?.number !== number)
      throw new SlotError('MUSTER_E_SLOT_NOT_STAGED', 'the image is not staged', 'wait')
    // Staging may download gigabytes: workloads stay meanwhile, if it can be undone without a reboot.
    const isEarly = stageArms && !rollbackReboots
    if (isEarly && !(await this.#stageInTurn(attempt, target, ordered))) return
    // Otherwise drain first: if the machine may not go down after all, it boots its current image.
    if (!(await this.#empty(attempt, ordered))) return
    if (stageArms && !isEarly && !(await this.#stageInTurn(attempt, target, ordered))) return
    if (!stageArms && !armReboots) await engine.arm({ attempt, digest: image.digest })
    await this.#becomeReady(attempt, status, null)
  }

  /** @returns false if the target runs already */
  async #stageInTurn(attempt: number, target: OsRelease, { fetch }: StepContext): Promise<boolean> {
    const { engine, stagedImageError } = this.#options
    const { trial, bootId } = await engine.status()
    if (trial?.attempt === attempt) return true
    const image = await fetch(target)
    await this.#record.move(this.#offTrial(), { kind: 'staging', attempt, bootId })
    await engine.stage(image)
    if (isImageOf(target, (await engine.status()).booted.digest)) {
      await this.#record.move(this.#offTrial(), { kind: 'withdrawn', attempt })
      return false
    }
    const unjudged = await stagedImageError()
    if (unjudged !== null) {
      await engine.unstage?.()
      await this.#refuse(attempt, unjudged.message)
      return false
    }
    if (!engine.declares.armReboots) await engine.arm({ attempt, digest: image.digest })
    return true
  }

  async #prepareWayBack(attempt: number, status: SlotStatus, ordered: StepContext): Promise<void> {
    const { reversible } = status
    if (reversible === null) return await this.#refuse(attempt, 'has nothing to go back to')
    // If the image broke the other machines too, no replacement pod gets ready, and disruption budgets block the drain.
    if (!(await this.#empty(attempt, ordered, this.#options.isBroken?.()))) return
    if (!this.#options.engine.declares.rollbackReboots) {
      await this.#record.move(this.#offTrial(), { kind: 'withdrawn', attempt: reversible })
      if (!(await this.#goBack(attempt, reversible))) return
    }
    await this.#becomeReady(attempt, status, reversible)
  }

  async #goBack(attempt: number, undone: number): Promise<boolean> {
    try {
      this.#options.carried?.undo()
      await this.#options.engine.rollback(undone, 'all machines went back')
      return true
    } catch (error) {
      if (!(error instanceof SlotError) || error.code === 'MUSTER_E_SLOT_LATER') throw error
      await this.#refuse(attempt, `cannot go back: ${error.message}`)
      return false
    }
  }

  async #becomeReady(attempt: number, { bootId }: SlotStatus, undoes: number | null): Promise<void> {
    await this.#record.move(this.#offTrial(), { kind: 'ready', attempt, bootId, undoes })
    this.#options.log('info', 'slots.emptied', { attempt })
  }

  /** @returns false if the workload cannot be drained */
  async #empty(attempt: number, { signal }: StepContext, mayLeavePods = false): Promise<boolean> {
    const { engine, drainer, log } = this.#options
    await this.#record.note({ isEmpty: true })
    try {
      if (!(await drainer.drain(signal))) await this.#record.note({ isEmpty: false })
      return true
    } catch (error) {
      if (!(error instanceof DrainError)) throw error
      log('warn', 'slots.not-emptied', { attempt, message: error.message, hint: error.hint })
      if (mayLeavePods && error instanceof PodsRemainError) return true
      const { trial } = await engine.status()
      if (trial?.attempt === attempt) await engine.rollback(attempt, error.message)
      await this.#refuse(attempt, `did not go down: ${error.message}`)
      return false
    }
  }

  // --- a turn that ends before the reboot ------------------------------------------------------------------

  /** Disarms even if workloads cannot return: the armed trial may be what keeps the API down. */
  async #withdraw(): Promise<void> {
    try {
      await this.#restore()
    } finally {
      await this.#disarm()
    }
  }

  async #restore(): Promise<void> {
    if (!this.#record.isEmpty) return
    await this.#options.drainer.uncordon()
    await this.#record.note({ isEmpty: false })
  }

  /** Or a power cut would boot the armed image. */
  async #disarm(): Promise<void> {
    const { engine, log } = this.#options
    const { turn } = this.#record
    if (isOnTrial(turn)) return
    const status = await engine.status()
    const attempt = armedIn(turn, status, engine.declares)
    if (attempt !== null) {
      if (status.trial === null) await engine.unstage?.()
      await this.#record.move(turn, { kind: 'withdrawn', attempt })
      if (status.trial !== null) await engine.rollback(attempt, 'its turn ended before the reboot')
      log('info', 'slots.disarmed', { attempt })
    } else if (turn.kind === 'staging' || turn.kind === 'ready')
      await this.#record.move(turn, withdrawn(turn))
    // It may still be going down, into something that only another reboot undoes.
    else if (turn.kind === 'down') await this.#record.move(turn, { ...turn, kind: 'up' })
  }

  async #refuse(attempt: number, reason: string): Promise<void> {
    await this.#record.move(this.#offTrial(), { kind: 'refused', attempt, reason })
    await this.#restore()
  }

  // --- the reboot, and what comes of it --------------------------------------------------------------------

  async #reboot(attempt: number, status: SlotStatus): Promise<void> {
    const { engine } = this.#options
    const { turn, image } = this.#record
    if (turn.kind !== 'ready' && turn.kind !== 'down') return
    if (drainedFor(turn, status, engine.declares) !== attempt) return
    if (turn.kind === 'ready') await this.#record.move(turn, { ...turn, kind: 'down' })
    const { armReboots, rollbackReboots } = engine.declares
    if (turn.undoes === null) {
      if (armReboots) await engine.arm({ attempt, digest: image?.digest ?? '' })
      await this.#goingDown.order(attempt, armReboots)
    } else if (!rollbackReboots || (await this.#goBack(attempt, status.reversible ?? turn.undoes)))
      await this.#goingDown.order(attempt, rollbackReboots)
  }

  /** @returns whether this attempt is given up */
  async #giveUp(attempt: number, reason: string, { bootId }: SlotStatus): Promise<boolean> {
    const { engine, log } = this.#options
    const { turn } = this.#record
    if (turn.kind === 'leaving') return turn.attempt === attempt
    if (turn.kind !== 'trial' || turn.attempt !== attempt) return false
    log('warn', 'slots.giving-up', { attempt, reason })
    await this.#record.move(turn, { kind: 'leaving', attempt, bootId, isOrdered: turn.isOrdered })
    await engine.rollback(attempt, reason)
    return true
  }

  #offTrial(): OffTrial {
    const { turn } = this.#record
    if (isOnTrial(turn)) throw new RangeError(`attempt ${turn.attempt} is on trial: no other turn begins`)
    return turn
  }
}

const SAME_AGAIN = 'rebooted to go back, but booted the same system again'
const NOT_BOOTED = 'was told to reboot into the image, but booted what it ran before'

const hasFailed = (turn: Turn, attempt: number): boolean =>
  (turn.kind === 'refused' || turn.kind === 'fallen') && turn.attempt === attempt
