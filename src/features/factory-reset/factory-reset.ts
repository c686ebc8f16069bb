/**
 * Runs the steps of `muster node reset` on the machine that is erased:
 *
 * 1. The command sends the machine a random reset ID (`mark`). This must happen first, because a removed machine
 *    can no longer be called.
 * 2. The command removes the machine from the cluster, and records the same ID in the plan.
 * 3. The machine finds that ID in the plan, schedules the erase, and reboots as a new machine.
 *
 * A removal without the ID erases nothing (rule 8 of docs/protocol.md), and a voting server is never erased.
 */

import { join } from 'node:path'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { pinToken, type Token } from '../../core/base/token.ts'
import { RESET_ID_UNKNOWN } from '../../core/membership/factory-reset.ts'
import { resetIdSchema } from '../../core/plan/plan.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import { removeDurably, writeDurably } from '../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../host/base/files/json.ts'
import { readTextOrNull } from '../../host/base/files/read.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import type { EngineContext } from '../../host/os/engines/detect.ts'
import { CLUSTER_FILE, REJOIN_FILE, rejoinText } from '../../host/state/rejoin.ts'
import { NoResetError } from './errors.ts'
import { detectResetMethod, type ResetMethod } from './methods.ts'

const POLL_INTERVAL_MS = 2_000
/** The delay before a failed reset is retried. */
const RETRY_DELAY_MS = 60_000

const resetRecordSchema = z.object({
  mark: resetIdSchema,
  /** The kernel's boot ID at the time the disk erase was scheduled, or null if the erase is not scheduled yet. */
  orderedIn: z.string().nullable(),
})
type ResetRecord = z.infer<typeof resetRecordSchema>

export interface FactoryResetOptions extends EngineContext {
  readonly bootId: string
  status(): Pick<StatusDocument, 'self' | 'act' | 'turns'>
  /**
   * Returns the random ID of the factory reset for which this machine was removed, or null if there is no such removal.
   */
  resetMark(): string | null
  /** The network token in the cloud-config. */
  readonly configuredToken: Token
  /** Returns the cluster's ID and current network token, or null if this machine does not know both. */
  cluster(): { readonly id: string; readonly token: Token } | null
  reboot(): Promise<void>
  readonly log: WriteLog
}

export interface FactoryReset {
  /**
   * Stores the reset's random ID (`mark`), or does a dry run if `mark` is null. Throws NoResetError if a reset is
   * impossible.
   */
  prepare(mark: string | null): Promise<ResetMethod['kind']>
  /** Runs one reconcile pass. A background loop also calls this. */
  reconcileOnce(): Promise<void>
  problems(): HostProblem[]
  stop(): Promise<void>
}

export const startFactoryReset = (options: FactoryResetOptions): FactoryReset =>
  new FactoryResetController(options)

/** The public members are arrow functions, because the feature spreads them and passes them as callbacks. */
class FactoryResetController implements FactoryReset {
  readonly #options: FactoryResetOptions
  readonly #recordPath: string
  readonly #queue = new SerialQueue()
  /** Null if this system did not support a factory reset when the daemon started. */
  readonly #methodAtStartup: ResetMethod | null
  readonly #loop: ControllerLoop | null
  #record: ResetRecord | null
  #lastError: string | null = null
  #isRebooting = false
  #savedRejoinConfig: string | null = null
  /**
   * Tracks a one-time cleanup at startup: deleting the marker file that requests a disk erase at the next boot. A
   * Kairos reset or an interrupted factory reset can leave that file behind.
   */
  #isCleanedUp: boolean

  constructor(options: FactoryResetOptions) {
    this.#options = options
    this.#recordPath = join(options.stateDirectory, 'factory-reset')
    this.#record = readRecord(this.#recordPath)
    this.#methodAtStartup = methodOrNull(options)
    this.#isCleanedUp = this.#record !== null || this.#methodAtStartup === null

    const reconcile = async (): Promise<number> => {
      await this.reconcileOnce()
      return this.#lastError === null ? POLL_INTERVAL_MS : RETRY_DELAY_MS
    }

    const hasNoWork = this.#methodAtStartup === null && this.#record === null
    this.#loop = hasNoWork ? null : new ControllerLoop({ reconcile, isCoalesced: true })
  }

  readonly prepare: FactoryReset['prepare'] = (mark) =>
    this.#queue.run(async () => {
      const { kind } = detectResetMethod(this.#options)
      const { self, act: lock, turns: rolloutSteps } = this.#options.status()
      if ([lock, ...rolloutSteps].some((operation) => operation?.node === self.name)) {
        throw new NoResetError(
          'the machine holds a disruption lock (permission to go offline) for another operation, so it cannot be reset now',
          'wait until `muster lock list` no longer shows the machine',
        )
      }

      if (mark === null) return kind
      await this.#saveRejoinConfig()
      await this.#saveRecord({ mark, orderedIn: null })
      return kind
    })

  readonly reconcileOnce = (): Promise<void> =>
    this.#queue.run(async () => {
      const { log } = this.#options
      const method = this.#methodAtStartup
      try {
        if (!this.#isCleanedUp && method !== null) await this.#cancelErase(method)
        this.#isCleanedUp = true

        if (this.#record !== null) await this.#resetIfDue(this.#record)
        if (method?.kind === 'muster') await this.#saveRejoinConfig()
        this.#lastError = null
      } catch (error) {
        if (this.#lastError !== errorText(error)) log('error', 'reset.failed', { message: errorText(error) })
        this.#lastError = errorText(error)
      }
    })

  readonly problems = (): HostProblem[] =>
    this.#lastError !== null && this.#isDue() ? [resetFailedProblem(this.#lastError)] : []

  readonly stop = async (): Promise<void> => {
    await this.#loop?.stop()
    await this.#queue.idle()
  }

  /** Whether the cluster has removed this machine for the prepared reset, or has forgotten why it removed it. */
  #isDue(): boolean {
    return (
      this.#record !== null && [this.#record.mark, RESET_ID_UNKNOWN].includes(this.#options.resetMark() ?? '')
    )
  }

  /** Schedules the erase and reboots, once the cluster has removed this machine. */
  async #resetIfDue({ mark, orderedIn: scheduledInBoot }: ResetRecord): Promise<void> {
    const { root, bootId, log } = this.#options
    if (this.#isRebooting || !this.#isDue()) return
    if (scheduledInBoot === null && this.#options.resetMark() !== mark) {
      throw new Error(
        'the machine was offline for so long that the cluster no longer knows whether its removal was part of a reset',
      )
    }

    const method = detectResetMethod(this.#options)
    if (scheduledInBoot !== null && scheduledInBoot !== bootId) {
      // The machine has rebooted but was not erased. Cancel the erase, because scheduling it again
      // would cause a reboot loop.
      await this.#cancelErase(method)
      throw new Error('the machine has rebooted, but its data was not erased')
    }

    // Get the configuration with which the machine rejoins after its factory reset. Fall back to the copy on disk,
    // because the machine may have deleted its network token when it was removed from the cluster.
    const rejoinConfig = this.#buildRejoinConfig() ?? readTextOrNull(join(root, CLUSTER_FILE))
    if (rejoinConfig !== null) await writeDurably(join(root, REJOIN_FILE), rejoinConfig)

    await method.scheduleErase()
    await this.#saveRecord({ mark, orderedIn: bootId })
    log('warn', 'reset.ordered', { way: method.kind })
    await this.#options.reboot()
    this.#isRebooting = true
  }

  async #cancelErase(method: ResetMethod): Promise<void> {
    await method.cancelErase()
    await removeDurably(join(this.#options.root, REJOIN_FILE))
  }

  async #saveRecord(record: ResetRecord): Promise<void> {
    await writeDurably(this.#recordPath, JSON.stringify(record))
    this.#record = record
  }

  #buildRejoinConfig(): string | null {
    const cluster = this.#options.cluster()
    return cluster && rejoinText(this.#options.configuredToken, pinToken(cluster.token, cluster.id))
  }

  /** Keeps the copy on disk of the configuration with which the machine rejoins up to date. */
  async #saveRejoinConfig(): Promise<void> {
    const rejoinConfig = this.#buildRejoinConfig()
    if (rejoinConfig === null || rejoinConfig === this.#savedRejoinConfig) return

    const path = join(this.#options.root, CLUSTER_FILE)
    if (readTextOrNull(path) !== rejoinConfig) await writeDurably(path, rejoinConfig)
    this.#savedRejoinConfig = rejoinConfig
  }
}

const resetFailedProblem = (reason: string): HostProblem => ({
  code: 'reset.failed',
  message: `this machine has left the cluster, but its factory reset failed: ${reason}`,
  hint: 'select the reset entry in the boot menu, or reinstall the machine with `muster image serve --wipe`',
})

function methodOrNull(options: FactoryResetOptions): ResetMethod | null {
  try {
    return detectResetMethod(options)
  } catch {
    return null
  }
}

const readRecord = (path: string): ResetRecord | null => readJsonFile(path, resetRecordSchema)
