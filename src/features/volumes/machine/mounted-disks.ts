/** Checks the file systems that are mounted at or inside a volume. */
import { readFile, statfs } from 'node:fs/promises'
import { dirname } from 'node:path'
import {
  findMount,
  fstabMountPoints,
  isWithin,
  type Mount,
  parseMountInfo,
} from '../../../host/base/files/mounts.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { VolumeError } from '../errors.ts'
import { requireUnfenced } from './fenced-path.ts'
import { addPaths, readPaths } from './path-list.ts'

/**
 * The fraction of a disk that a backup's staging copy may fill if the volume's data is on a different disk. The limit
 * is needed because the volume's disk may be much larger.
 */
const FOREIGN_MIRROR_SHARE = 0.1

const readMounts = async (): Promise<Mount[]> =>
  parseMountInfo(await readFile('/proc/self/mountinfo', 'utf8'))

const mountsWithin = async (path: string) =>
  (await readMounts()).filter(({ mountPoint }) => isWithin(mountPoint, path))

export const isMountPoint = async (path: string): Promise<boolean> =>
  (await readMounts()).some(({ mountPoint }) => mountPoint === path)

/**
 * Throws if a disk that should be mounted in the volume is not, so that an empty mount point is never backed up. Also
 * throws if the volume is fenced.
 * @param file the file that lists the volume's mount points as of earlier backups
 */
export async function requireDisks(volume: string, file: string, fstab = '/etc/fstab'): Promise<void> {
  requireUnfenced(volume)
  const mounted = (await mountsWithin(volume)).map(({ mountPoint }) => mountPoint)
  const fstabText = (await nullIfMissing(readFile(fstab, 'utf8'))) ?? ''
  const configured = fstabMountPoints(fstabText)

  const missing = [...configured, ...(await readPaths(file))].find(
    (point) => isWithin(point, volume) && !mounted.includes(point),
  )
  if (missing !== undefined) {
    throw new VolumeError(
      `the disk at ${missing} is not mounted`,
      `mount the disk; if you removed the disk on purpose, delete its line from ${configured.includes(missing) ? fstab : file}`,
    )
  }

  await addPaths(file, mounted)
}

/** Throws if a file system is mounted at or below `path`, because renaming or deleting the path would affect it too. */
export async function requireNoMounts(path: string, hint: string): Promise<void> {
  const [mount] = await mountsWithin(path)
  if (mount !== undefined) {
    throw new VolumeError(
      `cannot move or delete the volume’s directory, because ${mount.mountPoint} is a mount point`,
      hint,
    )
  }
}

/**
 * Returns the size limit in bytes for the staging copy that a backup makes next to a volume. Returns null (no limit)
 * unless another disk is mounted in the volume, whose data could overflow the disk that holds the copy.
 */
export async function foreignMirrorLimit(volume: string): Promise<number | null> {
  const parentMount = findMount(await readMounts(), dirname(volume))
  if ((await mountsWithin(volume)).every(({ source }) => source === parentMount?.source)) return null
  const { blocks, bsize } = await statfs(dirname(volume))
  return FOREIGN_MIRROR_SHARE * blocks * bsize
}
