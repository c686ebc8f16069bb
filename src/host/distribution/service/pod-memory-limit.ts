/**
 * Emulates `MemoryMin` of system.slice on cgroup v1, which ignores that setting, with a memory limit on all pods
 * together. The kernel then kills a leaking pod before it pages out the code of k3s and muster.
 */
import { writeFile } from 'node:fs/promises'
import { freemem, totalmem } from 'node:os'
import { join } from 'node:path'
import { unreclaimableBytes } from '../../base/cgroups.ts'
import { readTextOrNull } from '../../base/files/read.ts'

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

/**
 * Must run periodically, because the kubelet and systemd reset the limit. `show` runs `systemctl show --value`. A lower
 * limit from the kubelet's reservations or from the user stays in force.
 */
export async function limitPodMemory(
  root: string,
  show: (unit: string, properties: string) => Promise<string>,
): Promise<void> {
  const pods = join(root, 'sys/fs/cgroup/memory/kubepods.slice')
  const file = join(pods, 'memory.limit_in_bytes')
  if (readTextOrNull(file) === null) return
  const lowest = async (unit: string, properties: string): Promise<number> => {
    const values = (await show(unit, properties)).trim().split('\n')
    return Math.min(...values.map((value) => Number.parseFloat(value.replace('infinity', 'Infinity'))))
  }
  const configured = await lowest('kubepods.slice', 'MemoryLimit,MemoryMax')
  const limit = podMemoryLimit({
    memoryMin: await lowest('system.slice', 'MemoryMin'),
    total: totalmem(),
    available: freemem(),
    usedByPods: unreclaimableBytes(pods),
  })
  if (limit === null || Number.isNaN(configured)) return
  // The kernel refuses the limit if the pods have just outgrown it. The previous limit then stays.
  await writeFile(file, String(Math.min(limit, configured))).catch(() => undefined)
}
