/** Reports the disks behind this machine's paths. */

import { existsSync } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { dirname, join, relative, resolve } from 'node:path'
import { findUnmountedDisk, readMounts } from '../../../host/base/files/declared-disks.ts'
import { findMount, type Mount, resolveSymlinks } from '../../../host/base/files/mounts.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import { volatileMountReason } from '../../../host/state/ephemeral.ts'
import type { CallHandlers } from '../calls.ts'
import type { PathState } from '../core/path-state.ts'
import type { Reason } from '../core/record.ts'
import { readRoom } from '../free-space.ts'
import { isOnEncryptedDisk, requireMount } from './encrypted-disk.ts'
import { workPathOf } from './volume-machine.ts'

const NETWORK_FILE_SYSTEM = /^(nfs4?|cifs|smb3|ceph|fuse\.(sshfs|rclone|glusterfs|s3fs))$/

/** Returns why the file system of a path without symlinks cannot keep a volume's data, or null. */
export function findDiskError(realPath: string, root = '/'): Reason | null {
  const unmounted = findUnmountedDisk(realPath, root)
  if (unmounted !== null) {
    return {
      message: `the disk at ${unmounted.mountPoint} is not mounted`,
      hint: `mount the disk; if you removed it on purpose, ${unmounted.removalHint}`,
    }
  }

  const volatileReason = volatileMountReason(realPath, root)
  if (volatileReason !== null) {
    return { message: `a reboot would erase ${realPath}: ${volatileReason}`, hint: 'mount a disk there' }
  }

  const mount = findMount(readMounts(root), realPath)
  return mount?.isReadOnly
    ? { message: `${mount.mountPoint} is read-only`, hint: 'check the disk, and mount it writable' }
    : null
}

/** Requests run one at a time, so that a disk that hangs blocks only one of Node's I/O threads. */
export function createPathsHandler(root = '/'): CallHandlers['paths'] {
  const queue = new SerialQueue()
  return ({ paths }, signal) =>
    queue.run(() => {
      signal.throwIfAborted()
      return Array.fromAsync(paths, (path) => describeShare(path, root) ?? readPathState(path, root))
    })
}

const locate = (realPath: string, mount: Mount) => ({
  realPath,
  device: mount.device,
  pathOnDevice: join(mount.root, relative(mount.mountPoint, realPath)),
})

/**
 * Describes a path on a network share from the mount table alone, and returns null for any other path. An access would
 * hang while the share's server is down, and stop the failover of unrelated volumes. A copy checks the space itself.
 */
function describeShare(path: string, root: string): PathState | null {
  const realPath = resolve(path)
  const mount = findMount(readMounts(root), realPath)
  if (mount === null || !NETWORK_FILE_SYSTEM.test(mount.type)) return null

  return {
    path,
    ...locate(realPath, mount),
    exists: true,
    diskError: findDiskError(realPath, root),
    isEncrypted: false,
    room: { backup: Number.MAX_SAFE_INTEGER, restore: Number.MAX_SAFE_INTEGER },
    hasStandbyCopy: false,
  }
}

async function readPathState(path: string, root: string): Promise<PathState> {
  const stats = await stat(path).catch(() => null)
  const realPath = resolveSymlinks(path)
  const mount = requireMount(realPath, root)
  // A container runtime creates an empty directory in place of a device that is missing. /dev/shm may be empty too.
  const mayReplaceDevice = stats?.isDirectory() && path.startsWith('/dev/') && mount.mountPoint !== realPath
  const exists = stats !== null && !(mayReplaceDevice && (await readdir(path)).length === 0)

  let existingParent = dirname(realPath)
  while (!existsSync(existingParent)) existingParent = dirname(existingParent)

  return {
    path,
    ...locate(realPath, mount),
    exists,
    diskError: findDiskError(realPath, root),
    isEncrypted: await isOnEncryptedDisk(realPath, root),
    room: await readRoom(existingParent),
    hasStandbyCopy: existsSync(workPathOf(realPath, 'standby')),
  }
}
