/**
 * A closed fence (standby/fence.ts) renames a volume's directory to DIR.FENCED, and leaves a symlink to itself at DIR.
 * Every access then fails with ELOOP, so the kubelet can neither mount the path nor create an empty directory there.
 */
import { existsSync, lstatSync, readlinkSync } from 'node:fs'
import { realpath, rename } from 'node:fs/promises'
import { basename } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import { resolveSymlinks } from '../../../host/base/files/mounts.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { runProgram } from '../../../host/base/run-program.ts'
import { VolumeError } from '../errors.ts'

/** It is in capitals, which no claim's name has, so that the directory never looks like another claim's volume. */
export const FENCED_SUFFIX = '.FENCED'

/**
 * A script for `unshare -m`, which renames $1 to $2. Linux refuses to rename a directory while one of its bind mounts has
 * a fence's cover (standby/fence-guard.ts) in the caller's mount namespace, so the script unmounts its own copies of them.
 */
export const RENAME_COVERED = `
awk '$4 ~ "/cover//deleted$" { gsub("%", "%%", $5); print $5 }' /proc/self/mountinfo |
  while read -r point; do umount -l "$(printf "$point")"; done
mv -T "$1" "$2"`

/** Renames a volume's directory, even if its fence is closed. */
export async function renameVolume(from: string, to: string): Promise<void> {
  await rename(from, to).catch(async (error: unknown) => {
    if (errorCode(error) !== 'EBUSY') throw error
    const { ok } = await runProgram('unshare', ['-m', 'sh', '-c', RENAME_COVERED, 'rename', from, to])
    if (!ok) throw error
  })
}

/** Returns where a volume's data is now, which is `path` unless its fence is closed. */
export function dataLocation(path: string): string {
  const fencedPath = resolveSymlinks(path) + FENCED_SUFFIX
  return existsSync(fencedPath) ? fencedPath : path
}

export function isFenced(path: string): boolean {
  if (existsSync(path)) return false
  const realPath = resolveSymlinks(path)
  try {
    if (lstatSync(realPath).isSymbolicLink() && readlinkSync(realPath) === basename(realPath)) return true
  } catch {
    // The fence may be between its rename and its symlink.
  }
  return existsSync(realPath + FENCED_SUFFIX)
}

/** Resolves the symlinks in a volume's path, even if its fence is closed. Returns null if the volume is missing. */
export const realVolumePath = async (path: string): Promise<string | null> =>
  isFenced(path) ? resolveSymlinks(path) : await nullIfMissing(realpath(path))

/** Throws if the volume's fence is closed, so that its data is never taken for missing. */
export function requireUnfenced(path: string): void {
  if (!isFenced(path)) return
  throw new VolumeError(
    `the volume is fenced, because another machine may have taken over its app; its data is in ${dataLocation(path)}`,
    'see `muster status`',
  )
}
