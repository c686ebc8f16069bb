/** Finds the disks that are not mounted although /etc/fstab or a mount unit declares them, or that cannot run programs. */

import { globSync } from 'node:fs'
import { join } from 'node:path'
import type { Explanation } from '../../../core/base/problem.ts'
import { shellWord } from '../../../core/base/shell-quoted.ts'
import { fstabMountPoints, isWithin, type Mount, mountOf, parseMountInfo, withoutLinks } from './mounts.ts'
import { readTextOrNull } from './read.ts'

export interface KnownDisk {
  readonly point: string
  /** How an operator makes muster forget the disk. */
  readonly removal: string
}

const textOf = (path: string): string => readTextOrNull(path) ?? ''

export const readMounts = (root: string): Mount[] => parseMountInfo(textOf(join(root, 'proc/self/mountinfo')))

export function noexecMountOf(path: string, root = '/'): Explanation | null {
  const mount = mountOf(readMounts(root), withoutLinks(path))
  if (!mount?.isNoexec) return null
  return {
    message: `no program at ${path} can run, because ${mount.point} is mounted with noexec`,
    hint: `run \`mount -o remount,bind,exec ${shellWord(mount.point)}\`, and remove noexec from that mount in /etc/fstab`,
  }
}

export function declaredDisks(root: string): KnownDisk[] {
  const inFstab = fstabMountPoints(textOf(join(root, 'etc/fstab'))).map((point) => ({
    point,
    removal: 'delete its line from /etc/fstab',
  }))
  const inUnits = globSync(join(root, 'etc/systemd/system/*.{wants,requires}/*.mount')).map((unit) => ({
    point: /^\s*Where\s*=(.*)/m.exec(textOf(unit))?.[1]?.trim() ?? '',
    removal: 'disable its mount unit',
  }))
  return [...inFstab, ...inUnits]
}

/**
 * Returns the disk that should hold `path`, if it is not mounted.
 * @param path a path without symbolic links
 */
export function unmountedDiskOf(
  path: string,
  root: string,
  disks: readonly KnownDisk[] = declaredDisks(root),
): KnownDisk | null {
  const mounted = new Set(readMounts(root).map(({ point }) => point))

  const isMissing = ({ point }: KnownDisk): boolean =>
    point.startsWith('/') && point !== '/' && !mounted.has(point)

  // Do not touch a mount point that is in use, because a hanging network share would block the process.
  const resolved = disks.filter(isMissing).map((disk) => ({ ...disk, point: withoutLinks(disk.point) }))
  return resolved.find((disk) => isMissing(disk) && isWithin(path, disk.point)) ?? null
}
