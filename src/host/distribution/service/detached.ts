/**
 * Starts and monitors processes that outlive the daemon, so that a crash or an upgrade of muster does not stop a
 * server. The next daemon finds the process in /proc, and then tracks it by PID and start time.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { readTextOrNull } from '../../base/files/read.ts'
import type { OutputLog } from '../../base/log/output-log.ts'
import { signalIfThere } from '../../base/processes.ts'
import { PRESENCE_MS } from '../timing.ts'

export interface DetachedProcess {
  readonly pid: number
  readonly args: readonly string[]
  /** The size of the log file when this daemon started the process or found it already running. */
  readonly logOffset: number
  /** When this daemon started the process or found it already running, in monotonic milliseconds. */
  readonly since: number
  isRunning(): boolean
  /** Describes the exit status, such as `code 1` or `signal SIGKILL`. */
  howItEnded(): string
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
  const output = log.open()
  let child: ChildProcess
  try {
    child = spawn(binary, args, {
      detached: true,
      stdio: ['ignore', output, output],
      cwd: '/',
      env: environment,
    })
  } finally {
    closeSync(output)
  }
  child.once('exit', onExit)
  await once(child, 'spawn')
  child.unref()
  const pid = child.pid ?? 0
  const isRunning = (): boolean => child.exitCode === null && child.signalCode === null
  return {
    pid,
    args,
    logOffset,
    since: performance.now(),
    isRunning,
    howItEnded: () => (child.signalCode === null ? `code ${child.exitCode}` : `signal ${child.signalCode}`),
    end: (graceMs) => endProcess(pid, isRunning, graceMs),
  }
}

export function commandLineOf(pid: number): string[] {
  return readTextOrNull(`/proc/${pid}/cmdline`)?.split('\0').slice(0, -1) ?? []
}

export function adoptDetached(pid: number, log: OutputLog, onExit: OnExit): DetachedProcess | null {
  const args = commandLineOf(pid).slice(1)
  const startTime = startTimeOf(pid)
  if (startTime === null) return null
  const isRunning = (): boolean => startTimeOf(pid) === startTime
  const watch = setInterval(() => {
    if (isRunning()) return
    clearInterval(watch)
    onExit()
  }, PRESENCE_MS)
  watch.unref()
  return {
    pid,
    args,
    logOffset: log.size(),
    since: performance.now(),
    isRunning,
    howItEnded: () => 'exit code unknown',
    end: (graceMs) => endProcess(pid, isRunning, graceMs),
  }
}

/** Returns the device and inode, which identify a file regardless of its path. */
export async function identity(path: string): Promise<string | null> {
  const found = await stat(path).catch(() => null)
  return found === null ? null : `${found.dev}:${found.ino}`
}

/** Returns a process's start time in clock ticks since boot, or null if it has exited or is a zombie. */
export function startTimeOf(pid: number): string | null {
  const fields = processStat(pid)
  const [state, startTime] = [fields[0], fields[19]]
  return state === 'Z' || state === 'X' || startTime === undefined ? null : startTime
}

/** Whether the process is a session leader, as every detached process is. */
export const leadsSession = (pid: number): boolean => processStat(pid)[3] === String(pid)

/** Returns the fields of /proc/PID/stat from the third on, or none if the process does not exist. */
export function processStat(pid: number, root = '/'): string[] {
  const text = readTextOrNull(join(root, `proc/${pid}/stat`))
  if (text === null) return []
  // Split after the last parenthesis, because the process name may itself contain spaces and parentheses.
  return text.slice(text.lastIndexOf(')') + 2).split(' ')
}

/** Sends SIGTERM, and SIGKILL after `graceMs`. Then waits up to `killMs` for the process to exit. */
export async function endProcess(
  pid: number,
  isRunning: () => boolean,
  graceMs: number,
  killMs = Number.POSITIVE_INFINITY,
): Promise<void> {
  const deadline = performance.now() + graceMs
  if (isRunning()) signalIfThere(pid, 'SIGTERM')
  while (isRunning() && performance.now() < deadline) await sleep(25)
  if (isRunning()) signalIfThere(pid, 'SIGKILL')
  while (isRunning() && performance.now() < deadline + killMs) await sleep(25)
}
