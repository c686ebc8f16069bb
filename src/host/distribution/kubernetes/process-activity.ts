/** Reads from /proc whether k3s does any work, which distinguishes a frozen process from a slow one. */
import { readdir } from 'node:fs/promises'
import { readTextOrNull } from '../../base/files/read.ts'
import { listProcesses, processStat } from '../../base/processes.ts'

/** The states of a thread that waits for neither the CPU nor the disk: sleeping, stopped, traced and exited. */
const IDLE_STATES: readonly string[] = ['S', 'T', 't', 'Z']

export interface ProcessActivity {
  readonly pids: readonly number[]
  /** The CPU time used so far, or null if a thread runs or waits for the CPU or the disk. */
  readonly idleCpuTicks: number | null
}

/**
 * Reads the activity of a process and its descendants, because k3s runs in a child process if it has `--log`.
 * containerd is left out, because it keeps working while k3s hangs.
 */
export async function readProcessActivity(rootPid: number): Promise<ProcessActivity> {
  const parents = new Map((await listProcesses()).map((pid) => [pid, Number(processStat(pid)[1])]))
  const pids = [rootPid]
  for (const parent of pids) {
    for (const [pid, parentPid] of parents) {
      if (parentPid === parent && !readTextOrNull(`/proc/${pid}/comm`)?.startsWith('containerd'))
        pids.push(pid)
    }
  }

  let cpuTicks = 0
  for (const pid of pids) {
    const threads = await readdir(`/proc/${pid}/task`).catch(() => [])
    const isIdle = (thread: string): boolean => IDLE_STATES.includes(processStat(Number(thread))[0] ?? '')
    if (threads.length === 0 || !threads.every(isIdle)) return { pids, idleCpuTicks: null }

    const [userTicks, systemTicks] = processStat(pid).slice(11, 13)
    cpuTicks += Number(userTicks) + Number(systemTicks)
  }
  return { pids, idleCpuTicks: cpuTicks }
}
