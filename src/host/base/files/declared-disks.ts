/** Finds disks that /etc/fstab or a mount unit declares but that are not mounted, and disks mounted with noexec. */

import { globSync } from 'node:fs'
import { join } from 'node:path'
import type { Explanation } from '../../../core/base/problem.ts'
import { shellQuotedIfNeeded } from '../../../core/base/shell-quoted.ts'
import {
  findMount,
  fstabMountPoints,
  isWithin,
  type Mount,
  parseMountInfo,
  resolveSymlinks,
} from './mounts.ts'
import { readTextOrNull } from './read.ts'

export interface KnownDisk {
  readonly mountPoint: string
  /** How an operator makes muster forget the disk. */
  readonly removalHint: string
}

const readTextOrEmpty = (path: string): string => readTextOrNull(path) ?? ''

export const readMounts = (root: string): Mount[] =>
  parseMountInfo(readTextOrEmpty(join(root, 'proc/self/mountinfo')))

/** Explains why no binary at `path` can run if its mount has the noexec option. Returns null otherwise. */
export function findNoexecMount(path: string, root = '/'): Explanation | null {
  const mount = findMount(readMounts(root), resolveSymlinks(path))
  if (!mount?.isNoexec) return null
  return {
    message: `no program at ${path} can run, because ${mount.mountPoint} is mounted with noexec`,
    hint: `run \`mount -o remount,bind,exec ${shellQuotedIfNeeded(mount.mountPoint)}\`, and remove noexec from that mount in /etc/fstab`,
  }
}

export function declaredDisks(root: string): KnownDisk[] {
  const fstabDisks = fstabMountPoints(readTextOrEmpty(join(root, 'etc/fstab'))).map((mountPoint) => ({
    mountPoint,
    removalHint: 'delete its line from /etc/fstab',
  }))
  const mountUnitDisks = globSync(join(root, 'etc/systemd/system/*.{wants,requires}/*.mount')).map(
    (unit) => ({
      mountPoint: /^\s*Where\s*=(.*)/m.exec(readTextOrEmpty(unit))?.[1]?.trim() ?? '',
      removalHint: 'disable its mount unit',
    }),
  )
  return [...fstabDisks, ...mountUnitDisks]
}

/**
 * Returns the disk that should hold `path`, if it is not mounted.
 * @param path a path without symbolic links
 */
export function findUnmountedDisk(
  path: string,
  root: string,
  disks: readonly KnownDisk[] = declaredDisks(root),
): KnownDisk | null {
  const mountedPoints = new Set(readMounts(root).map(({ mountPoint }) => mountPoint))

  const isUnmounted = ({ mountPoint }: KnownDisk): boolean =>
    mountPoint.startsWith('/') && mountPoint !== '/' && !mountedPoints.has(mountPoint)

  // Do not touch a mount point that is in use, because a hanging network share would block the process.
  const resolvedDisks = disks
    .filter(isUnmounted)
    .map((disk) => ({ ...disk, mountPoint: resolveSymlinks(disk.mountPoint) }))
  return resolvedDisks.find((disk) => isUnmounted(disk) && isWithin(path, disk.mountPoint)) ?? null
}
