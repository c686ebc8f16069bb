/** Finds running processes through /proc and sends them signals, even if this process did not start them. */

import { readdir, readlink } from 'node:fs/promises'
import { errorCode } from '../../core/base/error-text.ts'

export async function findProcess(isIt: (pid: number) => Promise<boolean>): Promise<number | null> {
  return (await findProcesses(isIt).next()).value ?? null
}

/**
 * Yields the PIDs of the processes that match `isIt`. Processes in other network namespaces are skipped, because they
 * may belong to another container that shares our PID namespace.
 */
export async function* findProcesses(
  isIt: (pid: number) => Promise<boolean>,
): AsyncGenerator<number, undefined> {
  const network = await readlink('/proc/self/ns/net')
  for (const entry of await readdir('/proc')) {
    const pid = Number(entry)
    if (!/^\d+$/.test(entry) || !(await isIt(pid))) continue
    if ((await readlink(`/proc/${pid}/ns/net`).catch(() => null)) === network) yield pid
  }
}

export function signalIfThere(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal)
  } catch (error) {
    if (errorCode(error) !== 'ESRCH') throw error
  }
}
