/**
 * Emulates `MemoryMin` of system.slice on cgroup v1, which ignores that setting, with a memory limit on all pods
 * together. The kernel then kills a leaking pod before it pages out the code of k3s and muster.
 */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { freemem, totalmem } from 'node:os'
import { dirname, join } from 'node:path'
import { unreclaimableBytes } from '../../base/cgroups.ts'

/** The page cache that the code of k3s, containerd and muster needs on a server. */
const CODE_BYTES = 320 * 2 ** 20

/** Amounts of memory in bytes. */
export interface MachineMemory {
  readonly total: number
  readonly available: number
  readonly usedByPods: number
  readonly memoryMin: number
}

/**
 * Reserves only what the system uses now, so that pods keep the rest. Returns null if an amount is unknown, or if the
 * pods already use more than the limit.
 */
export function podMemoryLimit({ total, available, usedByPods, memoryMin }: MachineMemory): number | null {
  const usedBySystem = total - available - usedByPods
  const limit = total - Math.min(usedBySystem, memoryMin) - Math.min(CODE_BYTES, memoryMin / 2)
  return limit > usedByPods ? Math.floor(limit) : null
}

const limitFile = (root: string): string =>
  join(root, 'sys/fs/cgroup/memory/kubepods.slice/memory.limit_in_bytes')

/** Returns the page cache that the limit keeps from pods, which is 0 without cgroup v1 and systemd. */
export const withheldCacheBytes = (root: string): number => (existsSync(limitFile(root)) ? CODE_BYTES : 0)

/**
 * Must run periodically, because the kubelet and systemd reset the limit. `showBytes` reads properties of systemd
 * units. A lower limit from the kubelet's reservations or from the user stays in force.
 */
export async function limitPodMemory(
  root: string,
  showBytes: (units: readonly string[], properties: string) => Promise<readonly number[]>,
): Promise<void> {
  const file = limitFile(root)
  if (!existsSync(file)) return
  const configured = Math.min(...(await showBytes(['kubepods.slice'], 'MemoryLimit,MemoryMax')))
  const [memoryMin = Number.NaN] = await showBytes(['system.slice'], 'MemoryMin')
  const limit = podMemoryLimit({
    memoryMin,
    total: totalmem(),
    available: freemem(),
    usedByPods: unreclaimableBytes(dirname(file)),
  })
  if (limit === null || Number.isNaN(configured)) return
  // The kernel refuses the limit if the pods have just outgrown it. The previous limit then stays.
  await writeFile(file, String(Math.min(limit, configured))).catch(() => undefined)
}
