/**
 * Stops containers without containerd, which may not be running. Each pod has a shim process that outlives containerd.
 * The shim records the exits, and the kubelet then recreates the pod's sandbox and containers, as after a reboot.
 */
import { basename } from 'node:path'
import { readTextOrNull } from '../../../base/files/read.ts'
import {
  findProcesses,
  listProcesses,
  processStat,
  readCommandLine,
  readStartTime,
  terminateProcess,
} from '../../../base/processes.ts'
import { CONTAINER_GRACE_MS } from '../../timing.ts'

/** How long to wait for a container process to exit after SIGKILL. One that is stuck in the kernel is then ignored. */
const KILL_TIMEOUT_MS = 5_000

/** Stops all pods, or those with the given sandbox IDs. Returns the number of pods. */
export async function stopContainers(sandboxIds?: readonly string[]): Promise<number> {
  const shimPids = await Array.fromAsync(
    findProcesses(async (pid) => isShim(readCommandLine(pid), sandboxIds)),
  )
  await Promise.all(shimPids.map(stopPod))
  return shimPids.length
}

function isShim([command = '', ...args]: readonly string[], sandboxIds?: readonly string[]): boolean {
  const flagValue = (name: string): string => args[args.indexOf(name) + 1] ?? ''
  if (!basename(command).startsWith('containerd-shim') || flagValue('-namespace') !== 'k8s.io') return false
  return sandboxIds?.includes(flagValue('-id')) ?? true
}

async function stopPod(shimPid: number): Promise<void> {
  // Stop the sandbox last. If a pod shares one PID namespace, the exit of its sandbox kills all of its processes.
  const sandboxPid = Number(readTextOrNull(`/proc/${shimPid}/cwd/init.pid`))
  const containerPids = (await listChildPids(shimPid)).filter((pid) => pid !== sandboxPid)

  await Promise.all(containerPids.map((pid) => stopProcess(pid, CONTAINER_GRACE_MS)))
  // Only the sandbox should remain now. It gets no grace period.
  await Promise.all((await listChildPids(shimPid)).map((pid) => stopProcess(pid, 0)))
}

/** Finds a process's children. Index 1 of `processStat` is the parent's PID. */
const listChildPids = async (parentPid: number): Promise<number[]> =>
  (await listProcesses()).filter((pid) => Number(processStat(pid)[1]) === parentPid)

async function stopProcess(pid: number, graceMs: number): Promise<void> {
  const startTime = readStartTime(pid)
  if (startTime !== null) {
    await terminateProcess(pid, () => readStartTime(pid) === startTime, graceMs, KILL_TIMEOUT_MS)
  }
}
