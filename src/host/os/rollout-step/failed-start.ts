/**
 * Rolls back a new OS image in which the daemon cannot start because it rejects its configuration or state. The service
 * keeps restarting until the health deadline, in case the error is fixed, and then the machine rolls back and reboots.
 * The reboot needs no disruption lock, because a server whose daemon has not started since boot is part of no quorum.
 */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { uptime } from 'node:os'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../../core/base/error-text.ts'
import { DEFAULT_ROLLOUT_POLICY } from '../../../core/plan/os.ts'
import { createSlotEngine, detectSlotKind } from '../engines/detect.ts'
import { systemShell } from '../shell.ts'
import type { SlotEngine } from '../slot-engine.ts'
import { rebootMachine } from './reboot.ts'
import { OnTrialError } from './trial-errors.ts'

const STARTED_MARKER = 'run/muster.begun'
const RETRY_DELAY_MS = 10_000
const AUTO_DETECT_SETTINGS = { slots: 'auto', exec: null, talosNode: null } as const

/**
 * Records that the daemon has started in this boot, so that a later failed start does not roll back the OS. Write
 * errors are ignored, because a daemon that lacks root privileges could not reboot the machine anyway.
 */
export function markDaemonStarted(root: string): void {
  try {
    mkdirSync(dirname(join(root, STARTED_MARKER)), { recursive: true })
    writeFileSync(join(root, STARTED_MARKER), '')
  } catch {}
}

type Environment = Readonly<Record<string, string | undefined>>

/** Handles a failed start of the daemon, and returns the error to report: an OnTrialError, or else the original. */
export async function afterFailedStart(
  error: unknown,
  env: Environment,
  stateDirectory: string,
  root = '/',
): Promise<unknown> {
  const context = rollbackContext(env, stateDirectory, root)
  return (context === null ? null : await handleFailedStartOnTrial(error, context)) ?? error
}

export interface FailedStartContext {
  engine(): Promise<SlotEngine | null>
  reboot(engine: SlotEngine): Promise<void>
  readonly uptimeMs: number
  readonly retryDelayMs?: number
}

/**
 * Returns what is needed to roll back the OS after the daemon failed to start. Returns null, which prevents the
 * rollback, if muster was started manually or has already started successfully in this boot.
 */
function rollbackContext(env: Environment, stateDirectory: string, root: string): FailedStartContext | null {
  const isService = env.INVOCATION_ID !== undefined || env.RC_SVCNAME !== undefined
  if (!isService || existsSync(join(root, STARTED_MARKER))) return null

  const shell = systemShell({ env, markerDirectory: join(root, 'run/muster.notes'), root })
  const machine = { shell, stateDirectory: join(stateDirectory, 'os'), root }
  return {
    engine: async () => {
      const kind = await detectSlotKind(machine, AUTO_DETECT_SETTINGS)
      return kind === 'none' ? null : await createSlotEngine(kind, machine, AUTO_DETECT_SETTINGS)
    },
    reboot: (engine) => rebootMachine(engine, shell, root),
    uptimeMs: uptime() * 1_000,
  }
}

/** Waits or rolls back if a new OS image is on trial. Returns null if the failed start is unrelated to a trial boot. */
export async function handleFailedStartOnTrial(
  error: unknown,
  { engine: findEngine, reboot, uptimeMs, retryDelayMs = RETRY_DELAY_MS }: FailedStartContext,
): Promise<OnTrialError | null> {
  try {
    const engine = await findEngine()
    if (engine === null) return null

    // If a new OS image is on trial, mark it as unconfirmed in the boot loader again. Some systems mark every boot as
    // successful, which would disable the fallback to the old image.
    await engine.begin()
    const { trial, fallback, booted } = await engine.status()
    const isLeaving = trial === null && fallback !== null && fallback.from === booted.digest
    if (!isLeaving && trial?.isBooted !== true) return null

    if (!isLeaving && uptimeMs < DEFAULT_ROLLOUT_POLICY.healthDeadlineMs) {
      await sleep(retryDelayMs)
      const minutes = DEFAULT_ROLLOUT_POLICY.healthDeadlineMs / 60_000
      const message = `the new OS image is on trial, and has ${minutes} minutes from its boot to become healthy`
      return new OnTrialError(message, { cause: error })
    }

    if (trial !== null) await engine.rollback(trial.attempt, `its muster does not start: ${errorText(error)}`)
    if (trial === null || !engine.traits.rollbackReboots) await reboot(engine)
    return new OnTrialError(
      'the new OS image failed its trial boot, so the machine is rebooting into the previous image',
      {
        cause: error,
      },
    )
  } catch (failure) {
    await sleep(retryDelayMs)
    const message = `cannot tell yet whether this system is on trial: ${errorText(failure)}`
    return new OnTrialError(message, { cause: error })
  }
}
