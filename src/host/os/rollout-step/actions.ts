/**
 * Performs the actions of this machine's rollout step, such as stage, drain, reboot and confirm. An action may be
 * interrupted at any point. The state machine in src/core repeats the request until the reported status shows that it
 * is done. An `attempt` is the ID of the rollout step. On a server, that is the ID of its disruption lock.
 */

import { isImageOf, type OsRelease, type OsSpec } from '../../../core/plan/os.ts'
import { DatastoreError } from '../../distribution/datastore-problems.ts'
import { DrainError, type NodeDrainer, PodsRemainError } from '../../distribution/node-drainer.ts'
import { type SlotEngine, SlotError, type SlotStatus, type StageTarget } from '../slot-engine.ts'
import type { BootedImage } from './booted-image.ts'
import {
  findArmedLockId,
  findDrainedLockId,
  findImageInSlots,
  isLeftArmed,
  recordedImageOf,
  stagedRolloutOf,
} from './observed-state.ts'
import { type RebootOptions, RebootRequest } from './reboot.ts'
import type { RolloutStepState } from './record-file.ts'
import { RecoveryRenewal } from './renewal.ts'
import { isOnTrial, type OffTrial, type RolloutStepRecord, toWithdrawnState } from './rollout-step.ts'

/** Manages the cloud-config that is embedded in an OS image. */
export interface EmbeddedCloudConfig {
  /** Validates the cloud-config embedded in an image file. @throws SlotError if the image must not be staged */
  admit(system: string): void
  /** Returns the cloud-config error that must fail the running image's trial boot, or null. */
  check(): string | null
  /** Saves the running image's cloud-config, once that image is confirmed. */
  keep(): void
  undo(): void
}

export interface RolloutStepActionsOptions extends RebootOptions {
  readonly engine: SlotEngine
  readonly drainer: NodeDrainer
  /**
   * Returns whether pods on this machine were already failing to start or unreachable before the rollout step. If so,
   * an OS rollback proceeds even if the drain times out.
   */
  readonly isBroken?: (() => boolean) | undefined
  /** Makes sure that a server has a datastore backup for this rollout. @throws DatastoreError if the backup fails */
  readonly backUp?: ((signal: AbortSignal) => Promise<void>) | undefined
  /** Returns why muster could not start in the staged image. Null if it can, or if the image cannot be inspected. */
  stagedImageError(): Promise<SlotError | null>
  /** Manages the cloud-config embedded in the running image, if there is one. */
  readonly embeddedCloudConfig?: EmbeddedCloudConfig | undefined
}

export interface StepContext {
  readonly signal: AbortSignal
  fetch(target: OsRelease): Promise<StageTarget>
}

export class RolloutStepActions {
  readonly #options: RolloutStepActionsOptions
  readonly #record: RolloutStepRecord
  readonly #bootedImage: BootedImage
  readonly #renewal: RecoveryRenewal
  readonly #rebootRequest: RebootRequest

  constructor(options: RolloutStepActionsOptions, record: RolloutStepRecord, booted: BootedImage) {
    this.#options = options
    this.#record = record
    this.#bootedImage = booted
    this.#renewal = new RecoveryRenewal(options)
    this.#rebootRequest = new RebootRequest(options)
  }

  /** Performs the action that the spec requests. Actions are idempotent, because the request is repeated. */
  async perform({ number: rolloutNumber, target, step }: OsSpec, context: StepContext): Promise<void> {
    if (step.kind === 'wait') return

    const { engine, log } = this.#options
    const status = await this.#bootedImage.status()
    await this.#record.observe(status)
    if (step.kind === 'rest' || step.kind === 'stage') await this.#bootedImage.releaseIfSettled()
    else await this.#bootedImage.pin(status)

    const { state } = this.#record
    switch (step.kind) {
      case 'rest':
        return await this.#finishStep(status)
      case 'stage':
        await this.#withdraw()
        this.#saveEmbeddedConfig(status)
        if (target !== null) await this.#stage(rolloutNumber, target, context)
        return
      case 'drain':
        if (isOnTrial(state) || hasFailed(state, step.attempt)) return
        if (findDrainedLockId(state, status, engine.traits) === step.attempt) return
        // A request to drain after the reboot of the same attempt means that the wrong system has booted.
        if (state.kind === 'up' && state.attempt === step.attempt && state.bootId !== status.bootId) {
          await this.#refuse(
            step.attempt,
            target === null ? ROLLBACK_NOT_BOOTED_REASON : UPGRADE_NOT_BOOTED_REASON,
          )
        } else if (target === null) {
          await this.#prepareRollback(step.attempt, status, context)
        } else {
          await this.#prepareUpgrade(rolloutNumber, step.attempt, target, status, context)
        }
        return
      case 'refuse':
        if (isOnTrial(state)) return
        await this.#disarm()
        await this.#refuse(step.attempt, step.reason)
        return
      case 'reboot':
        await this.#reboot(step.attempt, status)
        return
      case 'confirm':
        // There is nothing to confirm if the trial boot of this upgrade attempt has already succeeded or failed.
        if (state.kind !== 'trial' || state.attempt !== step.attempt) return
        await engine.confirm(step.attempt)
        await this.#record.move(state, { kind: 'up', attempt: step.attempt, bootId: null, undoes: null })
        log('info', 'slots.confirmed', { attempt: step.attempt })
        return
      // Reject the image on trial without rebooting. A tool that reboots to roll back must wait for `rollback`.
      case 'disown':
        if (!engine.traits.rollbackReboots) await this.#failTrial(step.attempt, step.reason, status)
        return
      case 'rollback':
        if (await this.#failTrial(step.attempt, step.reason, status)) {
          await this.#rebootRequest.request(step.attempt, engine.traits.rollbackReboots)
        }
        return
    }
  }

  /** Ends any unfinished rollout step. This runs at every poll, and each read of the slots may start a program. */
  async #finishStep(initialStatus: SlotStatus): Promise<void> {
    const { engine } = this.#options
    const { state, isDrained } = this.#record
    const isUnfinished =
      isDrained || initialStatus.trial !== null || ['staging', 'ready', 'down'].includes(state.kind)
    if (isUnfinished) await this.#withdraw()
    const status = isUnfinished ? await this.#bootedImage.status() : initialStatus

    if (isLeftArmed(status, engine.traits)) {
      throw new SlotError(
        'MUSTER_E_SLOT_LATER',
        'the upgrade was cancelled, but the new image is still set to boot next, because this OS cannot undo an upgrade without rebooting',
        'to keep the current OS version, reinstall it with `muster upgrade`. Until then, any reboot starts the new image',
      )
    }

    this.#saveEmbeddedConfig(initialStatus)
    await this.#renewal.renew(status)
  }

  /** Saves the running image's embedded cloud-config after the image is confirmed as the boot default. */
  #saveEmbeddedConfig({ trial, reversible, booted, next }: SlotStatus): void {
    if (trial === null && reversible !== null && next.slot === booted.slot) {
      this.#options.embeddedCloudConfig?.keep()
    }
  }

  /**
   * Writes the new image to a slot before this machine's rollout step begins. On systems where writing the image also
   * selects it for the next boot, only downloads the image.
   */
  async #stage(rolloutNumber: number, target: OsRelease, { fetch }: StepContext): Promise<void> {
    const { engine, log, stagedImageError } = this.#options
    const { stageArms } = engine.traits
    const status = await this.#bootedImage.status()
    const recordedImage = recordedImageOf(target, this.#record.image)
    if (
      stagedRolloutOf(status, recordedImage, stageArms) === rolloutNumber ||
      isImageOf(target, status.booted.digest)
    ) {
      return
    }

    const image = (stageArms ? null : findImageInSlots(status, target)) ?? (await fetch(target))
    if (image.path !== null) this.#options.embeddedCloudConfig?.admit(image.path)
    if (stageArms) {
      await engine.prefetch?.(image)
    } else {
      if ((await this.#bootedImage.stage(image)) === 'running') return
      const imageError = await stagedImageError()
      if (imageError !== null) throw imageError
    }

    await this.#record.update({ image: { number: rolloutNumber, digest: image.digest } })
    log('info', 'slots.staged', { number: rolloutNumber, digest: image.digest })
  }

  /** Drains the node and selects the new image for the next boot, so that only the reboot remains. */
  async #prepareUpgrade(
    rolloutNumber: number,
    attempt: number,
    target: OsRelease,
    status: SlotStatus,
    context: StepContext,
  ): Promise<void> {
    const { engine } = this.#options
    const { stageArms, armReboots, rollbackReboots } = engine.traits
    const image = recordedImageOf(target, this.#record.image)
    if (image?.number !== rolloutNumber) {
      throw new SlotError(
        'MUSTER_E_SLOT_NOT_STAGED',
        'cannot boot the new OS yet, because the image is not staged on this machine',
        'wait for the machine to download the image: `muster rollout status` shows the progress',
      )
    }

    // The backup comes before the image is selected, because from then on a power cut would boot that image.
    if (!(await this.#backUp(attempt, context))) return

    // On some systems, installing an image also selects it for the next boot (`stageArms`). Install it before the
    // drain, so that the node does not sit drained during a long download. But if undoing the installation needs a
    // reboot (`rollbackReboots`), drain first, because the drain may fail.
    const stagesBeforeDrain = stageArms && !rollbackReboots
    if (stagesBeforeDrain && !(await this.#stageInStep(attempt, target, context))) return

    // Drain the node before selecting the new image for the next boot, so that a failed drain prevents the selection.
    if (!(await this.#drain(attempt, context))) return
    if (stageArms && !stagesBeforeDrain && !(await this.#stageInStep(attempt, target, context))) return

    if (!stageArms && !armReboots) await engine.arm({ attempt, digest: image.digest })
    await this.#becomeReady(attempt, status, null)
  }

  /** Returns false, and records the attempt as refused, if the backup fails (rule 35 of docs/protocol.md). */
  async #backUp(attempt: number, { signal }: StepContext): Promise<boolean> {
    try {
      await this.#options.backUp?.(signal)
      return true
    } catch (error) {
      if (!(error instanceof DatastoreError)) throw error
      await this.#disarm()
      await this.#refuse(attempt, `did not reboot: ${error.message}`)
      return false
    }
  }

  /**
   * Installs the new OS image during this machine's rollout step. Returns false if no reboot should follow, because the
   * machine already runs that image or the image was rejected.
   */
  async #stageInStep(attempt: number, target: OsRelease, { fetch }: StepContext): Promise<boolean> {
    const { engine, stagedImageError } = this.#options
    const { trial } = await this.#bootedImage.status()
    if (trial?.attempt === attempt) return true

    const image = await fetch(target)
    if (!(await this.#install(attempt, image))) return false

    const imageError = await stagedImageError()
    if (imageError !== null) {
      await engine.unstage?.()
      await this.#refuse(attempt, imageError.message)
      return false
    }

    if (!engine.traits.armReboots) await engine.arm({ attempt, digest: image.digest })
    return true
  }

  /** Runs an update tool that also selects the next boot. Returns whether the image now waits for a reboot. */
  async #install(attempt: number, image: StageTarget): Promise<boolean> {
    const statusBefore = await this.#bootedImage.status()
    const isResumed = this.#record.state.kind === 'staging'
    await this.#record.move(this.#requireOffTrial(), {
      kind: 'staging',
      attempt,
      bootId: statusBefore.bootId,
    })

    try {
      if ((await this.#bootedImage.stage(image)) === 'staged') return true
      await this.#record.move(this.#requireOffTrial(), { kind: 'withdrawn', attempt })
    } catch (error) {
      // If the tool has not changed the next boot, leave nothing to cancel. A pending update then belongs to the owner.
      const { next } = await this.#bootedImage.status()
      if (!isResumed && next.slot === statusBefore.next.slot) {
        await this.#record.move(this.#requireOffTrial(), { kind: 'withdrawn', attempt })
      }

      // An image that the tool has rejected would be downloaded and rejected again.
      if (!(error instanceof SlotError) || error.code !== 'MUSTER_E_SLOT_IMAGE') throw error
      await this.#disarm()
      await this.#refuse(attempt, `${error.message}; ${error.hint}`)
    }
    return false
  }

  async #prepareRollback(attempt: number, status: SlotStatus, context: StepContext): Promise<void> {
    const { reversible } = status
    if (reversible === null) return await this.#refuse(attempt, 'has no previous OS image to roll back to')

    // If the running image breaks pods, roll back even if the drain times out. The other machines may be broken too, in
    // which case no replacement pod becomes ready and disruption budgets would block the drain forever.
    if (!(await this.#drain(attempt, context, this.#options.isBroken?.()))) return

    if (!this.#options.engine.traits.rollbackReboots) {
      await this.#record.move(this.#requireOffTrial(), { kind: 'withdrawn', attempt: reversible })
      if (!(await this.#rollBack(attempt, reversible))) return
    }

    await this.#becomeReady(attempt, status, reversible)
  }

  /** Selects the image from before the upgrade `undoneAttempt`. If that fails for good, refuses and returns false. */
  async #rollBack(attempt: number, undoneAttempt: number): Promise<boolean> {
    try {
      this.#options.embeddedCloudConfig?.undo()
      await this.#options.engine.rollback(undoneAttempt, 'all machines went back')
      return true
    } catch (error) {
      if (!(error instanceof SlotError) || error.code === 'MUSTER_E_SLOT_LATER') throw error
      await this.#refuse(attempt, `cannot roll back: ${error.message}`)
      return false
    }
  }

  /** Records that only the reboot remains. `undoes` is the upgrade attempt that a rollback undoes, or else null. */
  async #becomeReady(attempt: number, { bootId }: SlotStatus, undoes: number | null): Promise<void> {
    await this.#record.move(this.#requireOffTrial(), { kind: 'ready', attempt, bootId, undoes })
    this.#options.log('info', 'slots.emptied', { attempt })
  }

  /** Drains the node. Returns false, and records the attempt as refused, if a drain error prevents the reboot. */
  async #drain(attempt: number, { signal }: StepContext, mayLeavePods = false): Promise<boolean> {
    const { engine, drainer, log } = this.#options
    await this.#record.update({ isDrained: true })

    try {
      if (!(await drainer.drain(signal))) await this.#record.update({ isDrained: false })
      return true
    } catch (error) {
      if (!(error instanceof DrainError)) throw error
      log('warn', 'slots.not-emptied', { attempt, message: error.message, hint: error.hint })
      if (mayLeavePods && error instanceof PodsRemainError) return true

      const { trial } = await this.#bootedImage.status()
      if (trial?.attempt === attempt) await engine.rollback(attempt, error.message)
      await this.#refuse(attempt, `did not reboot: ${error.message}`)
      return false
    }
  }

  /**
   * Uncordons the node and cancels the scheduled boot of the new OS image. The boot is cancelled even if uncordoning
   * fails, because the pending upgrade itself may have made the API server unavailable.
   */
  async #withdraw(): Promise<void> {
    try {
      await this.#uncordon()
    } finally {
      await this.#disarm()
    }
  }

  async #uncordon(): Promise<void> {
    if (!this.#record.isDrained) return
    await this.#options.drainer.uncordon()
    await this.#record.update({ isDrained: false })
  }

  /** Cancels a pending trial boot, so that an unplanned reboot does not start the new image. */
  async #disarm(): Promise<void> {
    const { engine, log } = this.#options
    const { state } = this.#record
    if (isOnTrial(state)) return

    const status = await this.#bootedImage.status()
    const attempt = findArmedLockId(state, status, engine.traits)
    if (attempt !== null) {
      if (status.trial === null) await engine.unstage?.()
      await this.#record.move(state, { kind: 'withdrawn', attempt })
      if (status.trial !== null) await engine.rollback(attempt, 'the rollout step ended before the reboot')
      log('info', 'slots.disarmed', { attempt })
    } else if (state.kind === 'staging' || state.kind === 'ready') {
      await this.#record.move(state, toWithdrawnState(state))
    }
    // A reboot that was already requested (state `down`) cannot be cancelled, so mark the rollout step as finished.
    else if (state.kind === 'down') {
      await this.#record.move(state, { ...state, kind: 'up' })
    }
  }

  /** Records that this machine will not reboot in this attempt, and uncordons the node. */
  async #refuse(attempt: number, reason: string): Promise<void> {
    await this.#record.move(this.#requireOffTrial(), { kind: 'refused', attempt, reason })
    await this.#uncordon()
  }

  async #reboot(attempt: number, status: SlotStatus): Promise<void> {
    const { engine } = this.#options
    const { state, image } = this.#record
    if (state.kind !== 'ready' && state.kind !== 'down') return
    if (findDrainedLockId(state, status, engine.traits) !== attempt) return

    if (state.kind === 'ready') await this.#record.move(state, { ...state, kind: 'down' })
    const { armReboots, rollbackReboots } = engine.traits
    if (state.undoes === null) {
      if (armReboots) await engine.arm({ attempt, digest: image?.digest ?? '' })
      await this.#rebootRequest.request(attempt, armReboots)
    } else if (!rollbackReboots || (await this.#rollBack(attempt, status.reversible ?? state.undoes))) {
      await this.#rebootRequest.request(attempt, rollbackReboots)
    }
  }

  /**
   * Rejects the newly booted OS image, and selects the previous image for the next boot. Returns false if the machine
   * is not running the unconfirmed image of this upgrade attempt.
   */
  async #failTrial(attempt: number, reason: string, { bootId }: SlotStatus): Promise<boolean> {
    const { engine, log } = this.#options
    const { state } = this.#record
    if (state.kind === 'leaving') return state.attempt === attempt
    if (state.kind !== 'trial' || state.attempt !== attempt) return false

    log('warn', 'slots.giving-up', { attempt, reason })
    await this.#record.move(state, { kind: 'leaving', attempt, bootId, isOrdered: state.isOrdered })
    await engine.rollback(attempt, reason)
    return true
  }

  #requireOffTrial(): OffTrial {
    const { state } = this.#record
    if (isOnTrial(state)) {
      throw new RangeError(
        `OS upgrade attempt ${state.attempt} is still in its trial boot: no other rollout step can begin`,
      )
    }
    return state
  }
}

const ROLLBACK_NOT_BOOTED_REASON = 'rebooted to roll back, but booted the same system again'
const UPGRADE_NOT_BOOTED_REASON = 'was told to reboot into the image, but booted its previous system'

const hasFailed = (state: RolloutStepState, attempt: number): boolean =>
  (state.kind === 'refused' || state.kind === 'fallen') && state.attempt === attempt
