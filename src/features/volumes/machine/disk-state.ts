/** Reports the disks behind this machine's paths. */

import { existsSync } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { findUnmountedDisk, readMounts } from '../../../host/base/files/declared-disks.ts'
import { findMount, resolveSymlinks } from '../../../host/base/files/mounts.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import { volatileMountReason } from '../../../host/state/ephemeral.ts'
import type { CallHandlers } from '../calls.ts'
import type { PathState } from '../core/path-state.ts'
import type { Reason } from '../core/record.ts'
import { readRoom } from '../free-space.ts'
import { isOnEncryptedDisk, requireMount } from './encrypted-disk.ts'
import { workPathOf } from './volume-machine.ts'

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

/** Requests run one at a time, so that a network share that hangs blocks only one of Node's I/O threads. */
export function createPathsHandler(): CallHandlers['paths'] {
  const queue = new SerialQueue()
  return ({ paths }, signal) =>
    queue.run(() => {
      signal.throwIfAborted()
      return Array.fromAsync(paths, readPathState)
    })
}

async function readPathState(path: string): Promise<PathState> {
  const stats = await stat(path).catch(() => null)
  // A container runtime creates an empty directory in place of a device that is missing.
  const exists =
    stats !== null && !(stats.isDirectory() && path.startsWith('/dev/') && (await readdir(path)).length === 0)

  const realPath = resolveSymlinks(path)
  const mount = requireMount(realPath, '/')
  let existingParent = dirname(realPath)
  while (!existsSync(existingParent)) existingParent = dirname(existingParent)

  return {
    path,
    realPath,
    device: mount.device,
    pathOnDevice: join(mount.root, relative(mount.mountPoint, realPath)),
    exists,
    diskError: findDiskError(realPath),
    isEncrypted: await isOnEncryptedDisk(realPath),
    room: await readRoom(existingParent),
    hasStandbyCopy: existsSync(workPathOf(realPath, 'standby')),
  }
}
