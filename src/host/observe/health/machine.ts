import { readFile, statfs } from 'node:fs/promises'
import { availableParallelism, freemem, loadavg, totalmem } from 'node:os'
import type { DiskHealth, MachineHealth } from '../../../core/status/health.ts'
import { type Mount, mountOf, parseMountInfo } from '../../base/files/mounts.ts'

/** More would be pods' mounts, or a storage server's disks. */
const DISKS_MAX = 16

export async function machineHealth(directory: string): Promise<MachineHealth> {
  const mounts = parseMountInfo(await readFile('/proc/self/mountinfo', 'utf8').catch(() => ''))
  const points = disksOf(mounts, directory)
  const disks = await Promise.all(points.map(async (path) => ({ path, used: await usedOf(path) })))
  return {
    load: (loadavg()[0] ?? 0) / availableParallelism(),
    memory: 1 - freemem() / totalmem(),
    disks: disks.filter((disk): disk is DiskHealth => disk.used !== null),
  }
}

/**
 * Disks that can fill up: read-only images are always full, and on network file systems statfs blocks for
 * ever while their server is down.
 */
export function disksOf(mounts: readonly Mount[], directory: string): string[] {
  const needed = new Set([mountOf(mounts, '/'), mountOf(mounts, directory)])
  const disks = new Map<string, string>()
  for (const mount of mounts.toSorted(byDepth)) {
    const isDisk = mount.source.startsWith('/dev/') && (mount.root === '/' || mount.type === 'btrfs')
    const { isReadOnly, source, point } = mount
    // Covered by another mount.
    if (isReadOnly || !(isDisk || needed.has(mount)) || mountOf(mounts, point) !== mount) continue
    if (!disks.has(source)) disks.set(source, point)
  }
  return [...disks.values()].slice(0, DISKS_MAX)
}

/** Whole disks before bind mounts of their directories. */
const byDepth = (a: Mount, b: Mount): number =>
  a.root.length - b.root.length || a.point.length - b.point.length

/** Without root's reserve, as in df. */
async function usedOf(path: string): Promise<number | null> {
  const said = await statfs(path).catch(() => null)
  if (said === null || said.blocks === 0) return null
  const { blocks, bfree, bavail, files, ffree } = said
  const used = blocks - bfree
  // btrfs reports 0 inodes.
  return Math.max(used / Math.max(1, used + bavail), files === 0 ? 0 : 1 - ffree / files)
}
