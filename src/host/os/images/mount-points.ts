/**
 * Directories that a system mounts on. Slots are read-only, and some images lack those that installers add,
 * such as Kairos' /oem (kairos-agent: CreateDirStructure).
 */
import { changeImage, findInode, hasName } from './debugfs.ts'

const MOUNT_POINTS: Readonly<Record<string, number>> = {
  '/run': 0o755,
  '/dev': 0o755,
  '/boot': 0o755,
  '/usr/local': 0o755,
  '/oem': 0o755,
  '/proc': 0o555,
  '/sys': 0o555,
  '/tmp': 0o1777,
}
const DIRECTORY = 0o40000

const KERNEL_POINTS = ['/proc', '/sys', '/dev', '/run']
/** Immucore mounts COS_OEM and COS_PERSISTENT here. */
const KAIROS_POINTS = ['/oem', '/usr/local']

/** Existing names stay, even symlinks. */
export async function addMountPoints(image: string): Promise<void> {
  const requests: string[] = []
  for (const [path, mode] of Object.entries(MOUNT_POINTS)) {
    if (await hasName(image, path)) continue
    requests.push(`mkdir "${path}"`)
    if (mode !== 0o755) requests.push(`set_inode_field "${path}" mode 0${(DIRECTORY | mode).toString(8)}`)
  }
  if (requests.length > 0) await changeImage(image, requests)
}

export async function missingMountPoint(image: string): Promise<string | null> {
  const isKairos = (await findInode(image, '/etc/kairos-release')) !== null
  for (const path of [...KERNEL_POINTS, ...(isKairos ? KAIROS_POINTS : [])]) {
    if ((await findInode(image, path))?.type !== 'directory') return path
  }
  return null
}
