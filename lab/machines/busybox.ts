/** Provides a BusyBox for images and root file systems that have no C library. */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempDisposableSync, renameSync } from 'node:fs'
import { dirname, join } from 'node:path'

export const BUSYBOX_PATH = '/usr/bin/busybox'
const DOWNLOADED = join(import.meta.dirname, '../../node_modules/.cache/muster/busybox')

/**
 * Returns the path of a statically linked BusyBox. If this computer has Debian's ordinary `busybox`, it downloads
 * `busybox-static` without installing it, because the two packages conflict.
 */
export function staticBusybox(): string {
  const installed = [BUSYBOX_PATH, '/bin/busybox'].find((path) => existsSync(path))
  // ldd fails for a static program.
  if (installed !== undefined && spawnSync('ldd', [installed]).status !== 0) return installed
  if (!existsSync(DOWNLOADED)) download()
  return DOWNLOADED
}

function download(): void {
  mkdirSync(dirname(DOWNLOADED), { recursive: true })
  using scratch = mkdtempDisposableSync(`${DOWNLOADED}-`)
  const script = 'apt-get download busybox-static && dpkg-deb --extract ./*.deb .'
  execFileSync('sh', ['-c', script], { cwd: scratch.path, stdio: 'pipe' })

  const [program] = ['usr/bin/busybox', 'bin/busybox']
    .map((path) => join(scratch.path, path))
    .filter((path) => existsSync(path))
  if (program === undefined) throw new Error('the package busybox-static has no bin/busybox')
  renameSync(program, DOWNLOADED)
}
