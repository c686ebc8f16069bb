/**
 * Stops containers without containerd, which may not be running. Each pod has a shim process that outlives containerd.
 * The shim records the exits, and the kubelet then recreates the pod's sandbox and containers, as after a reboot.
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
import { CONTAINER_GRACE_MS } from '../../timing.ts'

/** How long to wait for a container process to exit after SIGKILL. One that is stuck in the kernel is then ignored. */
const KILL_MS = 5_000

/** Stops all pods, or those with the given sandbox IDs. Returns the number of pods. */
export async function stopContainers(sandboxIds?: readonly string[]): Promise<number> {
  const shims = await Array.fromAsync(findProcesses(async (pid) => isShim(commandLineOf(pid), sandboxIds)))
  await Promise.all(shims.map(stopPod))
  return shims.length
}

function isShim([program = '', ...args]: readonly string[], sandboxIds?: readonly string[]): boolean {
  const flag = (name: string): string => args[args.indexOf(name) + 1] ?? ''
  if (!basename(program).startsWith('containerd-shim') || flag('-namespace') !== 'k8s.io') return false
  return sandboxIds?.includes(flag('-id')) ?? true
}

async function stopPod(shim: number): Promise<void> {
  // Stop the sandbox last. If a pod shares one PID namespace, the exit of its sandbox kills all of its processes.
  const sandbox = Number(readTextOrNull(`/proc/${shim}/cwd/init.pid`))
  const apps = (await childrenOf(shim)).filter((pid) => pid !== sandbox)
  await Promise.all(apps.map((pid) => stop(pid, CONTAINER_GRACE_MS)))
  await Promise.all((await childrenOf(shim)).map((pid) => stop(pid, 0)))
}

const childrenOf = async (parent: number): Promise<number[]> =>
  (await listProcesses()).filter((pid) => Number(processStat(pid)[1]) === parent)

async function stop(pid: number, graceMs: number): Promise<void> {
  const startTime = startTimeOf(pid)
  if (startTime !== null) await endProcess(pid, () => startTimeOf(pid) === startTime, graceMs, KILL_MS)
}
