/** Polls this machine's OS slots, performs the requested step of an OS upgrade, and reports the status. */

import { uptime } from 'node:os'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { errorText } from '../../core/base/error-text.ts'
import {
  isImageOf,
  type ObservedOsState,
  type OsRelease,
  type OsSpec,
  type SlotLevels,
} from '../../core/plan/os.ts'
import { type Controller, ControllerLoop } from '../base/controller-loop.ts'
import { asSlotError, unreadableOsState } from './engines/find-engine.ts'
import { RolloutStepActions, type RolloutStepActionsOptions } from './rollout-step/actions.ts'
import { BootedImage } from './rollout-step/booted-image.ts'
import { DiskReserve, RESERVE_BYTES } from './rollout-step/disk-reserve.ts'
import type { HealthChecks } from './rollout-step/health-checks.ts'
import { observeMaintenanceWindow } from './rollout-step/maintenance-window.ts'
import {
  armedVersionOf,
  findArmedLockId,
  findDrainedLockId,
  recordedImageOf,
  stagedRolloutOf,
} from './rollout-step/observed-state.ts'
import { RolloutStepRecord } from './rollout-step/rollout-step.ts'
import type { SlotStatus, StageTarget } from './slot-engine.ts'

export interface FetchProgress {
  readonly bytes: number
  readonly size: number | null
  /** The error that currently blocks the download, or null. The download keeps retrying. */
  readonly problem: string | null
}

export interface SlotControllerOptions extends RolloutStepActionsOptions {
  readonly name: string
  /** The state directory, which must be on a partition that all slots share. */
  readonly directory: string
  prepare(
    target: OsRelease,
    signal: AbortSignal,
    onProgress: (progress: FetchProgress) => void,
  ): Promise<StageTarget>
  readonly health: HealthChecks
  levelsOf?(status: SlotStatus): Promise<SlotLevels>
  onObserved(observed: ObservedOsState): void
  readonly pollMs?: number
  readonly uptimeMs?: () => number
  readonly reserveBytes?: number
}

const POLL_INTERVAL_MS = 5_000
/** The maximum delay before a failed upgrade action is retried, in poll intervals. A retry may read a whole image. */
const BACKOFF_POLLS_MAX = 12
/** Download progress is rounded to this many steps, to limit the status updates gossiped to other machines. */
const PROGRESS_STEPS = 20

export class SlotController {
  readonly #options: SlotControllerOptions
  readonly #loop: ControllerLoop
  #spec: OsSpec | null = null
  #problem: string | null = null
  #hasBegun = false
  #lastObserved: ObservedOsState | null = null
  readonly #diskReserve: DiskReserve
  readonly #bootedImage: BootedImage

  constructor(options: SlotControllerOptions) {
    this.#options = options
    const { directory, reserveBytes = RESERVE_BYTES } = options
    this.#diskReserve = new DiskReserve(join(directory, 'reserve'), reserveBytes)
    this.#bootedImage = new BootedImage(options.engine, directory)
    this.#loop = new ControllerLoop(this.#createController())
  }

  apply(spec: OsSpec): void {
    if (isDeepStrictEqual(spec, this.#spec)) return
    this.#spec = spec
    this.#loop.wake()
  }

  async stop(): Promise<void> {
    await Promise.all([this.#loop.stop(), this.#options.health.stop()])
  }

  async #createController(): Promise<Controller> {
    const { directory, log, pollMs = POLL_INTERVAL_MS } = this.#options
    const record = new RolloutStepRecord(directory, log)
    const actions = new RolloutStepActions(this.#options, record, this.#bootedImage)

    return {
      reconcile: async (signal) => {
        const spec = this.#spec
        await this.#begin()
        if (spec !== null) {
          await actions.perform(spec, { signal, fetch: (target) => this.#fetch(target, signal) })
        }

        this.#problem = null
        await this.#report(record, spec)
        return pollMs
      },
      onError: async (error, failures) => {
        this.#problem = errorText(error)
        log('warn', 'slots.failed', { step: this.#spec?.step.kind ?? 'none', message: this.#problem })
        await this.#report(record, this.#spec)
        return pollMs * Math.min(failures, BACKOFF_POLLS_MAX)
      },
    }
  }

  async #report(record: RolloutStepRecord, spec: OsSpec | null): Promise<void> {
    try {
      await this.#observeAndPublish(record, spec)
    } catch (error) {
      this.#options.log('warn', 'slots.status-failed', { message: String(error) })
      // Publish the last known OS status together with the error, so that other machines can show why the rollout
      // waits.
      const unreadableState = unreadableOsState(this.#options.name, asSlotError(error))
      this.#publish({
        ...(this.#lastObserved ?? unreadableState),
        ...(await observeMaintenanceWindow(spec)),
        problem: unreadableState.problem,
      })
    }
  }

  /**
   * Keeps a newly booted OS image marked as unconfirmed, so that the boot loader can still fall back. This is repeated
   * on every poll until muster confirms the image, because other programs may mark the boot as successful too early.
   */
  async #begin(): Promise<void> {
    const isOnTrial = this.#lastObserved?.trial != null
    if (this.#hasBegun && !isOnTrial) return

    try {
      await this.#options.engine.begin()
      this.#hasBegun = true
    } catch (error) {
      this.#options.log('warn', 'slots.failed', { step: 'begin', message: String(error) })
    }
  }

  async #fetch(target: OsRelease, signal: AbortSignal): Promise<StageTarget> {
    const image = await this.#options.prepare(target, signal, ({ bytes, size, problem }) => {
      if (this.#lastObserved === null) return
      const stepBytes = (size ?? 0) / PROGRESS_STEPS
      const fetched =
        size === null || size === 0
          ? null
          : { bytes: Math.floor(Math.floor(bytes / stepBytes) * stepBytes), size }
      this.#publish({ ...this.#lastObserved, fetched, problem })
    })

    if (this.#lastObserved?.fetched) this.#publish({ ...this.#lastObserved, fetched: null, problem: null })
    return image
  }

  async #observeAndPublish(record: RolloutStepRecord, spec: OsSpec | null): Promise<void> {
    const { engine, health, levelsOf, name, uptimeMs = () => uptime() * 1_000 } = this.#options
    const { traits } = engine
    const status = await this.#bootedImage.status()
    await record.observe(status)

    const { state } = record
    const { booted } = status
    const isLeaving = state.kind === 'leaving'
    await this.#diskReserve.follow(status, isLeaving)

    const isTargetBooted = spec !== null && spec.target !== null && isImageOf(spec.target, booted.digest)
    const image = recordedImageOf(spec?.target ?? null, record.image)
    const isTrial = state.kind === 'trial' || isLeaving

    this.#publish({
      engine: name,
      booted,
      staged: isTargetBooted ? spec.number : stagedRolloutOf(status, image, traits.stageArms),
      isReversible: status.reversible !== null,
      ...(levelsOf && { levels: await levelsOf(status) }),
      fetched: null,
      ...(await observeMaintenanceWindow(spec)),
      drained: findDrainedLockId(state, status, traits),
      armed: findArmedLockId(state, status, traits),
      armedVersion: armedVersionOf(status),
      trial: isTrial ? state.attempt : null,
      isOrdered: isTrial && state.isOrdered,
      isLeaving,
      trialForMs: isTrial ? Math.round(uptimeMs()) : 0,
      failedCheck: health.failure() ?? ((isTrial && this.#options.embeddedCloudConfig?.check()) || null),
      fallback:
        state.kind === 'refused' || state.kind === 'fallen'
          ? { attempt: state.attempt, reason: state.reason }
          : null,
      problem: this.#problem,
    })
  }

  /** Reports the observed state if it has changed. The running duration of a trial boot does not count as a change. */
  #publish(observed: ObservedOsState): void {
    const { trialForMs: _, ...comparableState } = observed
    const { trialForMs: __, ...previousState } = this.#lastObserved ?? observed
    if (this.#lastObserved !== null && isDeepStrictEqual(comparableState, previousState)) return

    this.#lastObserved = observed
    this.#options.onObserved(observed)
  }
}
