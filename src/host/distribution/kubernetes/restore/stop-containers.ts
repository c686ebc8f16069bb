/**
 * Stops containers while containerd is not running. Each pod has a shim process that outlives containerd. The shim
 * records the exits, and the kubelet then recreates the pod's sandbox and containers, as it does after a reboot.
 */
import { basename } from 'node:path'
import { readTextOrNull } from '../../../base/files/read.ts'
import {
  commandLineOf,
  endProcess,
  findProcesses,
  listProcesses,
  processStat,
  startTimeOf,
} from '../../../base/processes.ts'

/** How long to wait for a container process to exit after SIGKILL. One that is stuck in the kernel is then ignored. */
const KILL_MS = 5_000

/** Stops all containers of a containerd namespace, with SIGKILL after `graceMs`. Returns the number of pods. */
export async function stopContainers(namespace: string, graceMs: number): Promise<number> {
  const shims = await Array.fromAsync(findProcesses(async (pid) => isShim(commandLineOf(pid), namespace)))
  // Stop the sandboxes last. If a pod shares one PID namespace, the exit of its sandbox kills all of its processes.
  const sandboxes = shims.map((pid) => Number(readTextOrNull(`/proc/${pid}/cwd/init.pid`)))
  const apps = (await childrenOf(shims)).filter((pid) => !sandboxes.includes(pid))
  await Promise.all(apps.map((pid) => stop(pid, graceMs)))
  await Promise.all((await childrenOf(shims)).map((pid) => stop(pid, 0)))
  return shims.length
}

const isShim = ([program = '', ...args]: readonly string[], namespace: string): boolean =>
  basename(program).startsWith('containerd-shim') && args[args.indexOf('-namespace') + 1] === namespace

const childrenOf = async (parents: readonly number[]): Promise<number[]> =>
  (await listProcesses()).filter((pid) => parents.includes(Number(processStat(pid)[1])))

async function stop(pid: number, graceMs: number): Promise<void> {
  const startTime = startTimeOf(pid)
  if (startTime !== null) await endProcess(pid, () => startTimeOf(pid) === startTime, graceMs, KILL_MS)
}
