/**
 * Reports when a command that holds the disruption lock exits, even across daemon restarts. Nothing is reported during
 * a system shutdown, because the disruption is not over until the machine is back.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isProcessAlive } from '../../base/processes.ts'
import { runProgram } from '../../base/run-program.ts'

export interface GuardedCommandWatch {
  /** Starts polling a process, which is identified by its PID and start time. It replaces the previous process. */
  watch(process: string): void
  /** Records the exit code to report for the process. */
  ended(process: string, code: number): void
  stop(): void
}

export interface GuardedCommandWatchOptions {
  readonly onExit: (process: string, code: number | null) => void
  readonly root?: string
  readonly pollMs?: number
  readonly isGoingDown?: () => Promise<boolean>
}

const POLL_INTERVAL_MS = 500
const QUERY_TIMEOUT_MS = 5_000

export function startGuardedCommandWatch(options: GuardedCommandWatchOptions): GuardedCommandWatch {
  const { onExit, root = '/', pollMs = POLL_INTERVAL_MS, isGoingDown = () => isShuttingDown(root) } = options
  const stopped = new AbortController()
  const exitCodes = new Map<string, number>()
  let watchedProcess: string | null = null

  const poll = async (process: string): Promise<void> => {
    while (watchedProcess === process && !stopped.signal.aborted) {
      if (!isProcessAlive(process, root) && !(await isGoingDown())) {
        if (stopped.signal.aborted || watchedProcess !== process) return
        watchedProcess = null
        onExit(process, exitCodes.get(process) ?? null)
        return
      }
      await sleep(pollMs, undefined, { signal: stopped.signal }).catch(() => undefined)
    }
  }

  return {
    watch: (process) => {
      if (watchedProcess === process) return
      watchedProcess = process
      void poll(process)
    },
    ended: (process, code) => {
      exitCodes.set(process, code)
      // If muster already reported this process's exit before the exit code was known, poll the process once more, so
      // that the exit is reported again with the code.
      if (watchedProcess === process || isProcessAlive(process, root)) return
      watchedProcess = process
      void poll(process)
    },
    stop: () => {
      watchedProcess = null
      stopped.abort()
    },
  }
}

const LOGIND = ['org.freedesktop.login1', '/org/freedesktop/login1', 'org.freedesktop.login1.Manager']

/** Returns whether a shutdown is in progress or scheduled, according to logind, systemd or OpenRC. */
export async function isShuttingDown(root = '/'): Promise<boolean> {
  if (existsSync(join(root, 'run/systemd/shutdown/scheduled'))) return true
  if (existsSync(join(root, 'run/openrc/rc.stopping'))) return true
  if (!existsSync(join(root, 'run/systemd/system'))) return false

  const queryOptions = { timeoutMs: QUERY_TIMEOUT_MS } as const
  // Ask logind whether a shutdown is pending, because systemd may not know yet. logind holds back a reboot request
  // until programs release their inhibitor locks, which can take half a minute or more.
  const logindResult = await runProgram(
    'busctl',
    ['get-property', ...LOGIND, 'PreparingForShutdown'],
    queryOptions,
  )
  if (logindResult.stdout.trim() === 'b true') return true

  // Use the state that systemctl prints, because its exit code does not distinguish `stopping` from `degraded`. If
  // systemctl times out, assume that the machine is shutting down.
  const systemState = await runProgram('systemctl', ['is-system-running'], queryOptions)
  return systemState.isTimedOut || systemState.stdout.trim() === 'stopping'
}
