/**
 * Starts and monitors processes that outlive the daemon, so that a crash or an upgrade of muster does not stop a
 * server. The next daemon finds the process in /proc, and then tracks it by PID and start time.
 */
import { closeSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import type { OutputLog } from '../../base/log/output-log.ts'
import { readCommandLine, readStartTime, terminateProcess } from '../../base/processes.ts'
import { pollEvery } from '../../base/shared-timer.ts'
import { type StartedProgram, startProgram } from '../../base/start-program.ts'
import { ADOPTED_POLL_INTERVAL_MS } from '../timing.ts'

export interface DetachedProcess {
  readonly pid: number
  readonly args: readonly string[]
  /** The size of the log file when this daemon started the process or found it already running. */
  readonly logOffset: number
  /** When this daemon started the process or found it already running, in monotonic milliseconds. */
  readonly since: number
  isRunning(): boolean
  /** Describes the exit status, such as `code 1` or `signal SIGKILL`. */
  exitStatus(): string
  /** Stops the process with SIGTERM, followed by SIGKILL after `graceMs`. */
  end(graceMs: number): Promise<void>
}

/** A callback that wakes the caller's loop after the process exits. It may be called late, or more than once. */
export type OnExit = () => void

export async function startDetached(
  binary: string,
  args: readonly string[],
  environment: NodeJS.ProcessEnv,
  log: OutputLog,
  onExit: OnExit,
): Promise<DetachedProcess> {
  const logOffset = log.size()
  const logDescriptor = log.open()
  let child: StartedProgram
  try {
    child = startProgram(binary, args, {
      detached: true,
      stdio: ['ignore', logDescriptor, logDescriptor],
      cwd: '/',
      env: environment,
    })
  } finally {
    closeSync(logDescriptor)
  }

  const { pid } = child
  if (pid === null) throw (await child.ended).startError
  void child.ended.then(onExit)
  child.unref()

  const isRunning = (): boolean => child.exit() === null
  return {
    pid,
    args,
    logOffset,
    since: performance.now(),
    isRunning,
    exitStatus: () => {
      const exit = child.exit()
      return exit?.signal ? `signal ${exit.signal}` : `code ${exit?.exitCode ?? null}`
    },
    end: (graceMs) => terminateProcess(pid, isRunning, graceMs),
  }
}

export function adoptDetached(pid: number, log: OutputLog, onExit: OnExit): DetachedProcess | null {
  const args = readCommandLine(pid).slice(1)
  const startTime = readStartTime(pid)
  if (startTime === null) return null

  const isRunning = (): boolean => readStartTime(pid) === startTime
  const stopPolling = pollEvery(ADOPTED_POLL_INTERVAL_MS, () => {
    if (isRunning()) return
    stopPolling()
    onExit()
  })

  return {
    pid,
    args,
    logOffset: log.size(),
    since: performance.now(),
    isRunning,
    exitStatus: () => 'exit code unknown',
    end: (graceMs) => terminateProcess(pid, isRunning, graceMs),
  }
}

/** Returns the device and inode, which identify a file regardless of its path. */
export async function inodeIdentity(path: string): Promise<string | null> {
  const stats = await stat(path).catch(() => null)
  return stats === null ? null : `${stats.dev}:${stats.ino}`
}
