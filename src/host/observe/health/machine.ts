/** Measures this machine's CPU load, memory usage and disk usage. */
import { readFile, statfs } from 'node:fs/promises'
import { availableParallelism, freemem, loadavg, totalmem } from 'node:os'
import type { DiskHealth, MachineHealth } from '../../../core/status/health.ts'
import { findMount, type Mount, parseMountInfo } from '../../base/files/mounts.ts'
import { withheldCacheBytes } from '../../distribution/service/pod-memory-limit.ts'
import { findHeavyPods } from './heavy-pods.ts'

/** The maximum number of disks to report. Any further mounts usually belong to pods or to a storage server. */
const DISKS_MAX = 16

export async function measureMachineHealth(
  directory: string,
  imageDirectory: string | null,
): Promise<MachineHealth> {
  const mounts = parseMountInfo(await readFile('/proc/self/mountinfo', 'utf8').catch(() => ''))
  const mountPoints = monitoredMountPoints(mounts, directory)
  const disks = await Promise.all(
    mountPoints.map(async (path) => ({ path, used: await readDiskUsage(path) })),
  )

  const usage = { load: (loadavg()[0] ?? 0) / availableParallelism(), memory: await memoryInUse() }
  const heavyPods = await findHeavyPods(usage).catch(() => ({}))
  const imageDiskUsed = imageDirectory === null ? null : await readDiskUsage(imageDirectory)

  return {
    ...usage,
    ...(imageDiskUsed !== null && { imageDiskUsed }),
    ...(Object.keys(heavyPods).length > 0 && { heavyPods }),
    disks: disks.filter((disk): disk is DiskHealth => disk.used !== null),
  }
}

/** Returns the fraction of the memory that pods cannot get. It includes the cache that is reserved for the system. */
async function memoryInUse(): Promise<number> {
  const reservedBytes = await withheldCacheBytes('/')
  const availableBytes = Math.max(0, freemem() - reservedBytes)
  return 1 - availableBytes / totalmem()
}

/**
 * Returns the mount points whose usage is worth monitoring. Skips read-only images, which are always full, and network
 * file systems, where statfs hangs while the server is down.
 */
export function monitoredMountPoints(mounts: readonly Mount[], directory: string): string[] {
  const neededMounts = new Set([findMount(mounts, '/'), findMount(mounts, directory)])
  const disks = new Map<string, string>()

  for (const mount of mounts.toSorted(byDepth)) {
    const isDisk = mount.source.startsWith('/dev/') && (mount.root === '/' || mount.type === 'btrfs')
    const { isReadOnly, source, mountPoint } = mount
    // Skip read-only mounts, non-disk mounts that muster does not need, and mounts hidden by another mount.
    if (isReadOnly || !(isDisk || neededMounts.has(mount)) || findMount(mounts, mountPoint) !== mount) {
      continue
    }
    if (!disks.has(source)) disks.set(source, mountPoint)
  }
  return [...disks.values()].slice(0, DISKS_MAX)
}

/** Sorts mounts of whole file systems before bind mounts of their subdirectories. */
const byDepth = (a: Mount, b: Mount): number =>
  a.root.length - b.root.length || a.mountPoint.length - b.mountPoint.length

/** Returns the used fraction of blocks or inodes, whichever is higher. Like df, it excludes reserved blocks. */
export async function readDiskUsage(path: string): Promise<number | null> {
  const stats = await statfs(path).catch(() => null)
  if (stats === null || stats.blocks === 0) return null
  const { blocks, bfree, bavail, files, ffree } = stats
  const usedBlocks = blocks - bfree
  // Ignore inode usage if the file system reports a total of 0 inodes, as btrfs does.
  return Math.max(usedBlocks / Math.max(1, usedBlocks + bavail), files === 0 ? 0 : 1 - ffree / files)
}
