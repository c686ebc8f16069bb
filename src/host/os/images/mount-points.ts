/**
 * Checks and creates the mount points in an OS image. Slots are read-only, and some images lack directories that an
 * installer would add, such as Kairos' /oem (kairos-agent: CreateDirStructure).
 */
import { changeImage, findInode, imageHasPath } from './debugfs.ts'

export const MOUNT_POINTS: Readonly<Record<string, number>> = {
  '/run': 0o755,
  '/dev': 0o755,
  '/boot': 0o755,
  '/usr/local': 0o755,
  '/oem': 0o755,
  '/proc': 0o555,
  '/sys': 0o555,
  '/tmp': 0o1777,
}
const DIRECTORY_MODE_BIT = 0o40000

const KERNEL_MOUNT_POINTS = ['/proc', '/sys', '/dev', '/run']
/** The directories on which Kairos' initramfs (immucore) mounts COS_OEM and COS_PERSISTENT. */
const KAIROS_MOUNT_POINTS = ['/oem', '/usr/local']

/** Creates the missing mount points in the image. Existing paths, including symlinks, are left unchanged. */
export async function addMountPoints(image: string): Promise<void> {
  const requests: string[] = []
  for (const [path, mode] of Object.entries(MOUNT_POINTS)) {
    if (await imageHasPath(image, path)) continue
    requests.push(`mkdir "${path}"`)
    if (mode !== 0o755) {
      requests.push(`set_inode_field "${path}" mode 0${(DIRECTORY_MODE_BIT | mode).toString(8)}`)
    }
  }

  if (requests.length > 0) await changeImage(image, requests)
}

export async function missingMountPoint(image: string): Promise<string | null> {
  const isKairos = (await findInode(image, '/etc/kairos-release')) !== null
  for (const path of [...KERNEL_MOUNT_POINTS, ...(isKairos ? KAIROS_MOUNT_POINTS : [])]) {
    if ((await findInode(image, path))?.type !== 'directory') return path
  }
  return null
}
