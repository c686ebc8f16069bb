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
import { MARK_FORGOTTEN } from '../../core/membership/factory-reset.ts'
import { resetMarkSchema } from '../../core/plan/plan.ts'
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
import { type ResetMethod, resetMethodOf } from './methods.ts'

const POLL_INTERVAL_MS = 2_000
/** The delay before a failed reset is retried. */
const RETRY_DELAY_MS = 60_000

const resetRecordSchema = z.object({
  mark: resetMarkSchema,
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
  readonly configured: Token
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

export function startFactoryReset(options: FactoryResetOptions): FactoryReset {
  const { root, bootId, log } = options
  const recordPath = join(options.stateDirectory, 'factory-reset')
  let record = readRecord(recordPath)
  let lastError: string | null = null
  let isRebooting = false
  const queue = new SerialQueue()

  const save = async (newRecord: ResetRecord): Promise<void> => {
    await writeDurably(recordPath, JSON.stringify(newRecord))
    record = newRecord
  }

  const buildRejoinConfig = (): string | null => {
    const cluster = options.cluster()
    return cluster && rejoinText(options.configured, pinToken(cluster.token, cluster.id))
  }

  const methodAtStartup = methodOrNull(options)
  let savedRejoinConfig: string | null = null

  const saveRejoinConfig = async (): Promise<void> => {
    const text = buildRejoinConfig()
    if (text === null || text === savedRejoinConfig) return
    const path = join(root, CLUSTER_FILE)
    if (readTextOrNull(path) !== text) await writeDurably(path, text)
    savedRejoinConfig = text
  }

  const cancelErase = async (method: ResetMethod): Promise<void> => {
    await method.withdraw()
    await removeDurably(join(root, REJOIN_FILE))
  }

  const isDue = (): boolean =>
    record !== null && [record.mark, MARK_FORGOTTEN].includes(options.resetMark() ?? '')

  const performReset = async ({ mark, orderedIn: scheduledInBoot }: ResetRecord): Promise<void> => {
    if (isRebooting || !isDue()) return
    if (scheduledInBoot === null && options.resetMark() !== mark) {
      throw new Error(
        'the machine was offline for so long that the cluster no longer knows whether its removal was part of a reset',
      )
    }

    const method = resetMethodOf(options)
    if (scheduledInBoot !== null && scheduledInBoot !== bootId) {
      // The machine has rebooted but was not erased. Cancel the erase, because scheduling it again
      // would cause a reboot loop.
      await cancelErase(method)
      throw new Error('the machine has rebooted, but its data was not erased')
    }

    // Get the configuration with which the machine rejoins after its factory reset. Fall back to the copy on disk,
    // because the machine may have deleted its network token when it was removed from the cluster.
    const text = buildRejoinConfig() ?? readTextOrNull(join(root, CLUSTER_FILE))
    if (text !== null) await writeDurably(join(root, REJOIN_FILE), text)

    await method.order()
    await save({ mark, orderedIn: bootId })
    log('warn', 'reset.ordered', { way: method.kind })
    await options.reboot()
    isRebooting = true
  }

  /**
   * Tracks a one-time cleanup at startup: deleting the marker file that requests a disk erase at the next boot. A
   * Kairos reset or an interrupted factory reset can leave that file behind.
   */
  let isCleanedUp = record !== null || methodAtStartup === null

  const reconcileOnce = (): Promise<void> =>
    queue.run(async () => {
      try {
        if (!isCleanedUp && methodAtStartup !== null) await cancelErase(methodAtStartup)
        isCleanedUp = true
        if (record !== null) await performReset(record)
        if (methodAtStartup?.kind === 'muster') await saveRejoinConfig()
        lastError = null
      } catch (error) {
        if (lastError !== errorText(error)) log('error', 'reset.failed', { message: errorText(error) })
        lastError = errorText(error)
      }
    })

  const reconcile = async (): Promise<number> => {
    await reconcileOnce()
    return lastError === null ? POLL_INTERVAL_MS : RETRY_DELAY_MS
  }

  const loop =
    methodAtStartup === null && record === null ? null : new ControllerLoop({ reconcile, isCoalesced: true })

  return {
    prepare: (mark) =>
      queue.run(async () => {
        const { kind } = resetMethodOf(options)
        const { self, act: lock, turns: rolloutSteps } = options.status()
        if ([lock, ...rolloutSteps].some((operation) => operation?.node === self.name)) {
          throw new NoResetError(
            'the machine holds a disruption lock (permission to go offline) for another operation, so it cannot be reset now',
            'wait until `muster lock list` no longer shows the machine',
          )
        }

        if (mark === null) return kind
        await saveRejoinConfig()
        await save({ mark, orderedIn: null })
        return kind
      }),
    reconcileOnce,
    problems: () => (lastError !== null && isDue() ? [resetFailedProblem(lastError)] : []),
    async stop() {
      await loop?.stop()
      await queue.idle()
    },
  }
}

const resetFailedProblem = (reason: string): HostProblem => ({
  code: 'reset.failed',
  severity: 'error',
  message: `this machine has left the cluster, but its factory reset failed: ${reason}`,
  hint: 'select the reset entry in the boot menu, or reinstall the machine with `muster image serve --wipe`',
})

function methodOrNull(options: FactoryResetOptions): ResetMethod | null {
  try {
    return resetMethodOf(options)
  } catch {
    return null
  }
}

const readRecord = (path: string): ResetRecord | null => readJsonFile(path, resetRecordSchema)
