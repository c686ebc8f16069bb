/**
 * A minimal system that boots in seconds from a disk of `muster image make`, prints a line, and does nothing
 * else.
 */
import { copyFileSync, mkdirSync, mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { staticBusybox } from '../machines/busybox.ts'
import type { BootParts } from './disk.ts'
import { addModules } from './kairos/disk.ts'

const INIT = `#!/bin/busybox sh
/bin/busybox mount -t devtmpfs dev /dev
echo "the system of the disk is up" >/dev/console
/bin/busybox sleep 1000000
`

/** Builds the system, and returns its root directory as input for `muster image make`. */
export async function makeSmallSystem(parts: BootParts): Promise<string> {
  const root = mkdtempSync(join(parts.directory, 'small-'))
  const directories = [
    'bin',
    'boot',
    'dev',
    'etc',
    'oem',
    'proc',
    'run',
    'sys',
    'tmp',
    'usr/bin',
    'usr/local',
  ]
  for (const at of directories) mkdirSync(join(root, at), { recursive: true })
  copyFileSync(staticBusybox(), join(root, 'bin/busybox'))
  for (const file of ['vmlinuz', 'initrd']) copyFileSync(join(parts.boot, file), join(root, 'boot', file))
  writeFileSync(join(root, 'init'), INIT, { mode: 0o755 })
  // `muster image make` requires these files, but this system never uses them.
  writeFileSync(join(root, 'etc/kairos-release'), 'KAIROS_VERSION="v1"\n')
  await execa('install', ['-m', '755', '/dev/null', join(root, 'usr/bin/muster')])
  await addModules(parts.kernel, root)
  return root
}
