/** Finds running processes through /proc and sends them signals, even if this process did not start them. */

import { readdir, readFile, readlink } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorCode } from '../../core/base/error-text.ts'
import { readTextOrNull } from './files/read.ts'

export const listProcesses = async (): Promise<number[]> =>
  (await readdir('/proc')).filter((name) => /^\d+$/.test(name)).map(Number)

export async function findProcess(matches: (pid: number) => Promise<boolean>): Promise<number | null> {
  return (await findProcesses(matches).next()).value ?? null
}

/**
 * Yields the PIDs of the processes for which `matches` is true. Processes in other network namespaces are skipped: they
 * may belong to another container that shares our PID namespace.
 */
export async function* findProcesses(
  matches: (pid: number) => Promise<boolean>,
): AsyncGenerator<number, undefined> {
  const networkNamespace = await readlink('/proc/self/ns/net')
  for (const pid of await listProcesses()) {
    if (!(await matches(pid))) continue
    if ((await readlink(`/proc/${pid}/ns/net`).catch(() => null)) === networkNamespace) yield pid
  }
}

export function signalIfRunning(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal)
  } catch (error) {
    if (errorCode(error) !== 'ESRCH') throw error
  }
}

/** Whether a process runs a binary from a directory with this name. The name must be unique, such as a checksum. */
export async function isDirectoryInUse(directoryName: string): Promise<boolean> {
  const processes = await listProcesses()
  const binaries = await Promise.all(processes.map((pid) => readlink(`/proc/${pid}/exe`).catch(() => '')))
  return binaries.some((binary) => binary.includes(`/${directoryName}/`))
}

export function readCommandLine(pid: number): string[] {
  return readTextOrNull(`/proc/${pid}/cmdline`)?.split('\0').slice(0, -1) ?? []
}

/** Returns a process's start time in clock ticks since boot, or null if it has exited or is a zombie. */
export function readStartTime(pid: number): string | null {
  const fields = processStat(pid)
  const state = fields[0]
  const startTime = fields[19]
  return state === 'Z' || state === 'X' || startTime === undefined ? null : startTime
}

/** Whether the process is a session leader, as every detached process is. */
export const isSessionLeader = (pid: number): boolean => processStat(pid)[3] === String(pid)

/**
 * Returns the fields of /proc/PID/stat from the third on, or none if the process does not exist. Index 0 is the state,
 * 1 the parent's PID, 3 the session ID, and 19 the start time.
 */
export function processStat(pid: number, root = '/'): string[] {
  const text = readTextOrNull(join(root, `proc/${pid}/stat`))
  if (text === null) return []
  // Split after the last parenthesis, because the process name may itself contain spaces and parentheses.
  return text.slice(text.lastIndexOf(')') + 2).split(' ')
}

/** Sends SIGTERM, and SIGKILL after `graceMs`. Then waits up to `killTimeoutMs` for the process to exit. */
export async function terminateProcess(
  pid: number,
  isRunning: () => boolean,
  graceMs: number,
  killTimeoutMs = Number.POSITIVE_INFINITY,
): Promise<void> {
  const deadline = performance.now() + graceMs
  if (isRunning()) signalIfRunning(pid, 'SIGTERM')
  while (isRunning() && performance.now() < deadline) await sleep(25)

  if (isRunning()) signalIfRunning(pid, 'SIGKILL')
  while (isRunning() && performance.now() < deadline + killTimeoutMs) await sleep(25)
}

/** Returns the PID and the start time in ticks since boot, such as `4711 90210`, or null if the process has exited. */
export function processIdentity(pid: number, root = '/'): string | null {
  const fields = processStat(pid, root)
  const state = fields[0]
  const ticks = fields[19]
  return state === 'Z' || ticks === undefined ? null : `${pid} ${ticks}`
}

/** Whether the process with this result of {@link processIdentity} still runs. A reused PID does not count. */
export const isProcessAlive = (identity: string, root = '/'): boolean =>
  processIdentity(Number(identity.split(' ')[0]), root) === identity

/** Maps each running container's ID to one of its PIDs. The container IDs are read from /proc/PID/cgroup. */
export async function runningContainers(): Promise<Map<string, string>> {
  const containers = new Map<string, string>()
  for (const pid of await listProcesses()) {
    const cgroups = await readFile(`/proc/${pid}/cgroup`, 'utf8').catch(() => '')
    for (const id of cgroups.match(/[0-9a-f]{64}/g) ?? []) containers.set(id, String(pid))
  }
  return containers
}
