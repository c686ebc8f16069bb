/** Finds and reads the cgroups of this machine's pods, with cgroup v1 or v2. */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { errorCode } from '../../core/base/error-text.ts'
import { readTextOrNull } from './files/read.ts'

/** Returns the root of the hierarchy that has a controller, which is given by its name in cgroup v1. */
export function cgroupRoot(controller: 'freezer' | 'cpuacct' | 'memory', root = '/'): string {
  const unifiedRoot = join(root, 'sys/fs/cgroup')
  return existsSync(join(unifiedRoot, controller)) ? join(unifiedRoot, controller) : unifiedRoot
}

/** Matches a pod's cgroup: `kubepods/burstable/podUID`, or with systemd `kubepods-burstable-podUID.slice`. */
const POD_CGROUP = /pod([0-9a-f_-]{32,36})(?:\.slice)?$/
/** The depth of the search for pod cgroups. It allows for a kubelet `--cgroup-root` of two levels. */
const SEARCH_DEPTH_MAX = 5

export const parsePodUid = (group: string): string | undefined =>
  POD_CGROUP.exec(group)?.[1]?.replaceAll('_', '-')

/** A removed cgroup has no children. Any other error is thrown, because it could hide a pod that writes to a volume. */
export async function childCgroups(group: string): Promise<string[]> {
  const entries = await readdir(group, { withFileTypes: true }).catch((error: unknown) => {
    if (errorCode(error) === 'ENOENT' || errorCode(error) === 'ENODEV') return []
    throw error
  })
  return entries.filter((entry) => entry.isDirectory()).map(({ name }) => join(group, name))
}

export async function podCgroups(group: string, depth = 0): Promise<string[]> {
  if (POD_CGROUP.test(group)) return [group]
  const children = depth === SEARCH_DEPTH_MAX ? [] : await childCgroups(group)
  return (await Promise.all(children.map((child) => podCgroups(child, depth + 1)))).flat()
}

/** Reads a number from a cgroup's file. Returns NaN if the cgroup has just been removed. */
export const readCgroupCounter = (group: string, file: string, pattern: RegExp): number =>
  Number(pattern.exec(readTextOrNull(join(group, file)) ?? '')?.[1])

/** Reads a cgroup's memory.stat, and returns a function that looks up its fields. A missing field is NaN. */
export function readMemoryStat(group: string): (field: string) => number {
  const text = readTextOrNull(join(group, 'memory.stat')) ?? ''
  return (field) => Number(new RegExp(`^${field} (\\d+)`, 'm').exec(text)?.[1])
}

/** Counts anonymous memory and tmpfs, but not the page cache, which the kernel can reclaim. */
export function unreclaimableBytes(group: string): number {
  const stat = readMemoryStat(group)
  // The first sum is NaN with cgroup v1, which names the fields differently.
  return stat('anon') + stat('shmem') || stat('total_rss') + stat('total_shmem')
}

/** Returns the memory that a v2 cgroup uses, including caches. */
export const usedMemoryBytes = (group: string): number => readCgroupCounter(group, 'memory.current', /(\d+)/)

/** Returns the memory that a v2 cgroup uses apart from caches. Like `MemAvailable`, it counts kernel caches as free. */
export function uncachedMemoryBytes(group: string): number {
  const stat = readMemoryStat(group)
  return usedMemoryBytes(group) - stat('active_file') - stat('inactive_file') - stat('slab_reclaimable')
}
