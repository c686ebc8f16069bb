/** Finds the volume directories on this machine that no claim uses. */

import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { isWithin } from '../../../host/base/files/mounts.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { claimOfDirectoryName, QUARANTINE_SUFFIX } from '../core/copies.ts'
import { VolumeError } from '../errors.ts'
import { isFenced, realVolumePath } from './fenced-path.ts'

export interface UnclaimedSearch {
  /** The directories in which provisioners create volumes. */
  readonly roots: readonly string[]
  /** Other paths at which a volume has been. */
  readonly paths: readonly string[]
  /** The paths of the volumes that have a claim. */
  readonly claimed: readonly string[]
}

export async function findUnclaimed({ roots, paths, claimed }: UnclaimedSearch): Promise<string[]> {
  const candidates = [...paths]
  for (const root of roots) {
    for (const name of (await nullIfMissing(readdir(root))) ?? []) {
      if (claimOfDirectoryName(name) !== null && !QUARANTINE_SUFFIX.test(name))
        candidates.push(join(root, name))
    }
  }

  // Compare real paths, because a symlink can give one directory several names.
  const seen = new Set(await Promise.all(claimed.map(realVolumePath)))
  const unclaimed: string[] = []
  for (const path of candidates.filter((candidate) => !isFenced(candidate))) {
    const realPath = await realVolumePath(path)
    if (realPath === null || seen.has(realPath) || !(await stat(realPath)).isDirectory()) continue
    seen.add(realPath)
    unclaimed.push(path)
  }
  return unclaimed.sort()
}

/** Throws if a directory contains one of the claimed volumes, or lies in one. `path` must have no symlinks. */
export async function requireNoOverlap(path: string, claimed: readonly string[]): Promise<void> {
  for (const volume of claimed) {
    const realPath = await realVolumePath(volume)
    if (realPath !== null && (isWithin(realPath, path) || isWithin(path, realPath))) {
      throw new VolumeError(
        `cannot discard ${path}, because it overlaps the volume at ${volume}`,
        'delete the files that you no longer need by hand',
      )
    }
  }
}
