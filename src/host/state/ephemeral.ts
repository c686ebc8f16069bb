/**
 * Detects directories that a reboot would erase. A node with such a state directory would forget its consensus votes, so
 * it must not bootstrap, vote or join (rule 2 of docs/protocol.md).
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { findMount, parseMountInfo, resolveSymlinks } from '../base/files/mounts.ts'
import { readTextOrNull } from '../base/files/read.ts'

/** The marker files of the Kairos boot modes that have no persistent storage. */
const EPHEMERAL_BOOT_MODES: readonly (readonly [file: string, reason: string])[] = [
  ['run/cos/live_mode', 'this is a live system'],
  ['run/cos/recovery_mode', 'this is the recovery system'],
  ['run/cos/uki_install_mode', 'this is an installer'],
  ['run/cos/autoreset_mode', 'this is a reset'],
]
const VOLATILE_FILE_SYSTEMS: ReadonlySet<string> = new Set([
  'tmpfs',
  'ramfs',
  'rootfs',
  'devtmpfs',
  'squashfs',
  'iso9660',
])
const LIVE_BOOT = /(^|\s)(boot=(live|casper)|rd\.live\.image|rd\.live\.dir=\S+|root=live:\S+)(\s|$)/

/** Returns why a reboot would erase the directory, or null if it is on persistent storage. */
export const ephemeralReason = (directory: string, root = '/'): string | null =>
  ephemeralBootReason(root) ?? volatileMountReason(resolveSymlinks(directory), root)

export const ephemeralBootReason = (root: string): string | null =>
  EPHEMERAL_BOOT_MODES.find(([file]) => existsSync(join(root, file)))?.[1] ?? null

/** Returns why the file system of a path without symlinks loses its data at a reboot, or null. */
export function volatileMountReason(path: string, root = '/'): string | null {
  const mounts = parseMountInfo(readTextOrNull(join(root, 'proc/self/mountinfo')) ?? '')
  const mount = findMount(mounts, path)
  if (mount === null) return null
  if (VOLATILE_FILE_SYSTEMS.has(mount.type)) return `${mount.mountPoint} is a ${mount.type}`

  if (mount.type !== 'overlay') return null
  if (LIVE_BOOT.test(readTextOrNull(join(root, 'proc/cmdline')) ?? '')) {
    return `${mount.mountPoint} is the overlay of a live system`
  }

  const upperMount = mount.upperDirectory === null ? null : findMount(mounts, mount.upperDirectory)
  // An overlay file system loses its data at reboot if its upper directory is in memory. If that directory's mount is
  // not visible, as in a container, assume that it is on disk.
  return upperMount !== null && upperMount.mountPoint !== '/' && VOLATILE_FILE_SYSTEMS.has(upperMount.type)
    ? `${mount.mountPoint} is an overlay whose changes are kept in a ${upperMount.type}`
    : null
}
