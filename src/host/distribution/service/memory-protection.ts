/**
 * Lowers the cgroup v2 memory protection of system services to what they need. systemd's `MemoryMin` is a fixed amount,
 * and the kernel never reclaims the page cache within it, so image layers and backups would keep that memory from pods.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  childCgroups,
  readCgroupCounter,
  readMemoryStat,
  uncachedMemoryBytes,
  usedMemoryBytes,
} from '../../base/cgroups.ts'

/** The most page cache that counts as a service's code. k3s and containerd together map about 200 MiB. */
const CODE_MAX_BYTES = 320 * 2 ** 20
/** Lets a service grow, or read more of its code, between two adjustments. */
const HEADROOM_BYTES = 24 * 2 ** 20

const systemSlice = (root: string): string => join(root, 'sys/fs/cgroup/system.slice')
const protectedBytes = (cgroup: string): number => readCgroupCounter(cgroup, 'memory.min', /(\d+)/) || 0
const sum = (amounts: readonly number[]): number => amounts.reduce((total, amount) => total + amount, 0)

function neededBytes(cgroup: string): number {
  const codeBytes = Math.min(readMemoryStat(cgroup)('file_mapped'), CODE_MAX_BYTES)
  return uncachedMemoryBytes(cgroup) + codeBytes + HEADROOM_BYTES
}

/**
 * Must run periodically, because the needs change and systemd resets the protection when it reloads.
 * @param memoryMin returns a unit's `MemoryMin` in bytes, which is the upper limit of its protection
 */
export async function adjustMemoryProtection(
  root: string,
  services: readonly string[],
  memoryMin: (unit: string) => number,
): Promise<void> {
  const slice = systemSlice(root)
  if (Number.isNaN(usedMemoryBytes(slice))) return

  for (const service of services) {
    const cgroup = join(slice, service)
    await setMemoryMin(cgroup, neededBytes(cgroup), memoryMin(service))
  }

  // The slice must cover all its services, including the user's. Otherwise the kernel scales down their protection.
  const children = await childCgroups(slice)
  await setMemoryMin(slice, sum(children.map(protectedBytes)), memoryMin('system.slice'))
}

async function setMemoryMin(cgroup: string, needed: number, limit: number): Promise<void> {
  const bytes = Math.min(needed, limit)
  if (Number.isNaN(bytes)) return
  // The write fails if the service has just stopped, or if a container's cgroups are read-only.
  await writeFile(join(cgroup, 'memory.min'), String(bytes)).catch(() => undefined)
}

/** Returns the cache that the kernel reports as available, although pods cannot take it from the system services. */
export async function protectedCacheBytes(root: string): Promise<number> {
  const slice = systemSlice(root)
  const services = (await childCgroups(slice)).filter((cgroup) => protectedBytes(cgroup) > 0)
  const grantedBytes = services.map((cgroup) => Math.min(protectedBytes(cgroup), usedMemoryBytes(cgroup)))
  const cacheBytes =
    Math.min(sum(grantedBytes), protectedBytes(slice)) - sum(services.map(uncachedMemoryBytes))
  return Number.isNaN(cacheBytes) ? 0 : Math.max(cacheBytes, 0)
}
