/**
 * Runs the user's health checks (os.health) sequentially in the background. Each check is a shell command that must
 * exit with 0. A check that times out is killed together with its child processes.
 */

import { addAbortListener } from 'node:events'
import { anonymousFile, readTail } from '../../base/files/anonymous-file.ts'
import { type StartedProgram, startProgram } from '../../base/start-program.ts'
import type { HealthSettings } from '../slot-settings.ts'

export interface HealthChecks {
  /** Returns why the user's health checks last failed, or null if they all passed. Reruns them when they are due. */
  failure(): string | null
  stop(): Promise<void>
}

export interface HealthChecksOptions extends HealthSettings {
  readonly env: Readonly<Record<string, string | undefined>>
  readonly pauseMs?: number
}

const CHECK_INTERVAL_MS = 10_000
/** The maximum number of characters of a command, or of its output, that an error message quotes. */
const QUOTED_LENGTH_MAX = 160
const OUTPUT_BYTES_MAX = 16 * 1024

export function startHealthChecks({
  commands,
  timeoutMs,
  env,
  pauseMs = CHECK_INTERVAL_MS,
}: HealthChecksOptions): HealthChecks {
  let lastFailure: string | null = commands.length === 0 ? null : 'its checks have not run yet'
  let runningChecks: Promise<void> | null = null
  let dueAt = Number.NEGATIVE_INFINITY
  const stopped = new AbortController()

  const runChecks = async (): Promise<void> => {
    let failure: string | null = null
    for (const command of commands) {
      // A check that cannot be started, for example for lack of memory, counts as failed.
      failure = await runCheck(command, timeoutMs, env, stopped.signal).catch(
        (error: unknown) => `${shortenCommand(command)} does not run: ${String(error)}`,
      )
      if (failure !== null || stopped.signal.aborted) break
    }

    if (!stopped.signal.aborted) lastFailure = failure
    dueAt = performance.now() + pauseMs
    runningChecks = null
  }

  return {
    failure: () => {
      const isDue = commands.length > 0 && runningChecks === null && performance.now() >= dueAt
      if (isDue && !stopped.signal.aborted) runningChecks = runChecks()
      return lastFailure
    },
    stop: async () => {
      stopped.abort()
      await runningChecks
    },
  }
}

async function runCheck(
  command: string,
  timeoutMs: number,
  env: HealthChecksOptions['env'],
  signal: AbortSignal,
): Promise<string | null> {
  await using output = await anonymousFile()
  // The check gets its own process group, so that its child processes can be killed with it.
  const child = startProgram('/bin/sh', ['-c', command], {
    detached: true,
    stdio: ['ignore', output.fd, output.fd],
    env: { ...env, PATH: process.env.PATH },
  })

  const outcome = await waitForOutcome(child, timeoutMs, signal)
  if (outcome === 'good') return null

  const text = (await readTail(output, OUTPUT_BYTES_MAX))
    .trim()
    .replace(/\s+/g, ' ')
    .slice(-QUOTED_LENGTH_MAX)
  return `${shortenCommand(command)} ${outcome}${text === '' ? '' : `: ${text}`}`
}

const shortenCommand = (command: string): string =>
  command.length <= QUOTED_LENGTH_MAX ? command : `${command.slice(0, QUOTED_LENGTH_MAX - 1)}…`

async function waitForOutcome(
  child: StartedProgram,
  timeoutMs: number,
  signal: AbortSignal,
): Promise<string> {
  let killReason: string | null = null

  const killWith = (text: string): void => {
    killReason ??= text
    killGroup(child)
  }

  const timer = setTimeout(() => killWith(`does not finish within ${timeoutMs / 1_000} s`), timeoutMs)
  using _listener = addAbortListener(signal, () => killWith('was stopped'))
  const { exitCode, signal: killedBy, startError } = await child.ended
  clearTimeout(timer)

  // Kill any background processes that the check left running.
  killGroup(child)
  if (killReason !== null) return killReason
  if (startError !== null) return `does not run: ${startError.message}`
  if (exitCode === null) return `was killed by ${killedBy}`
  return exitCode === 0 ? 'good' : `exited with code ${exitCode}`
}

function killGroup({ pid }: StartedProgram): void {
  if (pid === null) return
  try {
    process.kill(-pid, 'SIGKILL')
  } catch {
    // Ignore the error, which means that the health check's processes have already exited.
  }
}
