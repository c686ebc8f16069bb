/** Small file systems in memory, for tests of a full disk. Mounting needs root. */
import { execFileSync } from 'node:child_process'
import { rmSync, statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import { testDirectory } from '../../directories.ts'

/** Mounts an empty file system for the running test, and returns its mount point. */
export function smallDisk(mebibytes: number): string {
  const directory = testDirectory()
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${mebibytes}m`, 'tmpfs', directory])
  onTestFinished(() => void execFileSync('umount', ['--lazy', directory]))
  return directory
}

/** Uses up the free space of a small disk except for `leftBytes`, and returns a function that frees it again. */
export function fillDisk(directory: string, leftBytes = 0): () => void {
  const { bavail, bsize } = statfsSync(directory)
  const filler = join(directory, 'filler')
  writeFileSync(filler, Buffer.alloc(bavail * bsize - leftBytes))
  return () => rmSync(filler)
}

export function resizeDisk(directory: string, mebibytes: number): void {
  execFileSync('mount', ['-o', `remount,size=${mebibytes}m`, directory])
}
