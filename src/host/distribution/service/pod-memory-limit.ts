/**
 * Limits the memory of all pods together, so that the kernel kills a leaking pod before the whole machine runs out of
 * memory. On a full machine, every allocation of k3s waits for that kill, which `MemoryMin` cannot prevent.
 */
import { existsSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { freemem, totalmem } from 'node:os'
import { join } from 'node:path'
import { cgroupRoot, uncachedMemoryBytes, unreclaimableBytes } from '../../base/cgroups.ts'
import { protectedCacheBytes } from './memory-protection.ts'

/** The page cache that the code of k3s, containerd and muster needs on a server. cgroup v1 cannot protect it. */
const CODE_BYTES = 320 * 2 ** 20
/** Stays available for the services' next allocations, and for the code of systemd and journald. */
const SPARE_BYTES = 96 * 2 ** 20

const CGROUP_V1 = {
  limitFile: 'memory.limit_in_bytes',
  usedBytes: unreclaimableBytes,
  withheldBytes: async (): Promise<number> => CODE_BYTES,
}
const CGROUP_V2 = {
  limitFile: 'memory.max',
  usedBytes: uncachedMemoryBytes,
  withheldBytes: async (root: string): Promise<number> => (await protectedCacheBytes(root)) + SPARE_BYTES,
}

const podsSlice = (root: string): string => join(cgroupRoot('memory', root), 'kubepods.slice')

/** Returns undefined if the kubelet does not use systemd's cgroups, or has not started yet. */
const detectCgroupVersion = (root: string): typeof CGROUP_V2 | undefined =>
  [CGROUP_V1, CGROUP_V2].find(({ limitFile }) => existsSync(join(podsSlice(root), limitFile)))

/** Amounts of memory in bytes. */
export interface MachineMemory {
  readonly total: number
  readonly available: number
  /** The part of the available memory that the system keeps. */
  readonly systemReserved: number
  readonly usedByPods: number
  readonly memoryMin: number
}

/**
 * Reserves only what the system uses now, so that pods keep the rest. Returns null if an amount is unknown, or if the
 * pods already use more than the limit.
 */
export function podMemoryLimit(machine: MachineMemory): number | null {
  const { total, available, systemReserved, usedByPods, memoryMin } = machine
  const usedBySystem = total - available - usedByPods
  // Both reservations are capped by `memoryMin`, so a user who sets `MemoryMin` to 0 leaves all memory to the pods.
  // Together, they take at most one and a half times `memoryMin`.
  const limit = total - Math.min(usedBySystem, memoryMin) - Math.min(systemReserved, memoryMin / 2)
  return limit > usedByPods ? Math.floor(limit) : null
}

/** Returns the memory that the kernel reports as available, although pods cannot get it. */
export const withheldCacheBytes = (root: string): Promise<number> =>
  detectCgroupVersion(root)?.withheldBytes(root) ?? protectedCacheBytes(root)

/**
 * Must run periodically, because the system's needs change, and the kubelet and systemd reset the limit.
 * @param memoryMin the `MemoryMin` of system.slice
 * @param configuredLimit the limit from the kubelet's reservations or from the user, which stays in force if lower
 */
export async function limitPodMemory(
  root: string,
  memoryMin: number,
  configuredLimit: number,
): Promise<void> {
  const version = detectCgroupVersion(root)
  if (version === undefined) return

  const limit = podMemoryLimit({
    memoryMin,
    systemReserved: await version.withheldBytes(root),
    total: totalmem(),
    available: freemem(),
    usedByPods: version.usedBytes(podsSlice(root)),
  })
  if (limit === null || Number.isNaN(configuredLimit)) return

  const file = join(podsSlice(root), version.limitFile)
  // cgroup v1 refuses the limit if the pods have just outgrown it. The previous limit then stays.
  await writeFile(file, String(Math.min(limit, configuredLimit))).catch(() => undefined)
}
