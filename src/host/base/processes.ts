/** Finds and signals processes that need not be children of this process. */

import { readdir, readlink } from 'node:fs/promises'
import { errorCode } from '../../core/base/error-text.ts'

export async function findProcess(isIt: (pid: number) => Promise<boolean>): Promise<number | null> {
  return (await findProcesses(isIt).next()).value ?? null
}

/** Finds matching processes in this network namespace only, because containers may share a PID namespace. */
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
