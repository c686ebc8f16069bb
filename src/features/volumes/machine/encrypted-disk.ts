/** Finds out whether a volume's disk is encrypted. */

import { globSync } from 'node:fs'
import { realpath } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { readMounts } from '../../../host/base/files/declared-disks.ts'
import { findMount, type Mount } from '../../../host/base/files/mounts.ts'
import { readTextOrNull } from '../../../host/base/files/read.ts'

/** Whether a path without symlinks is on a dm-crypt device, also through LVM or RAID. */
export async function isOnEncryptedDisk(realPath: string, root = '/'): Promise<boolean> {
  const isEncrypted = (device: string): boolean => {
    const parents = globSync('slaves/*', { cwd: device }).map((name) => join(device, name))
    const uuid = readTextOrNull(join(device, 'dm/uuid')) ?? ''
    return /^CRYPT-(?!VERITY|INTEGRITY)/.test(uuid) || (parents.length > 0 && parents.every(isEncrypted))
  }

  // btrfs reports a device number of its own, so only the mount's source names its block device.
  const { device, source } = requireMount(realPath, root)
  const name = basename(await realpath(join(root, source)).catch(() => source))
  return [join(root, 'sys/dev/block', device), join(root, 'sys/class/block', name)].some(isEncrypted)
}

export function requireMount(realPath: string, root: string): Mount {
  const mount = findMount(readMounts(root), realPath)
  if (mount === null) throw new Error(`cannot find the file system that contains ${realPath}`)
  return mount
}
