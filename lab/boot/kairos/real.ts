/** Installs muster into a copy of a real Kairos root file system, with the steps of config/kairos/Dockerfile. */
import { copyFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { execa } from 'execa'
import { makeFileSystem } from '../../../src/host/os/images/file-system.ts'
import { addMountPoints } from '../../../src/host/os/images/mount-points.ts'

const DOCKERFILE = join(import.meta.dirname, '../../../config/kairos/Dockerfile')
/** This file is removed, because it makes Kairos query the metadata services of a dozen clouds at each boot. */
const DATASOURCE = 'system/oem/00_datasource.yaml'
const JOURNAL = 'usr/lib/systemd/journald.conf.d/serial.conf'

/**
 * Creates a Kairos root file system that contains muster and forwards its journal to the serial console. `base` is an
 * unpacked Kairos core image, which stays unchanged. `tarball` is muster's archive from `npm run build`.
 */
export async function makeRealKairosRoot(base: string, tarball: string, root: string): Promise<void> {
  await execa('cp', ['-a', '--reflink=auto', `${base}/.`, root])
  rmSync(join(root, DATASOURCE), { force: true })
  mkdirSync(dirname(join(root, JOURNAL)), { recursive: true })
  writeFileSync(join(root, JOURNAL), '[Journal]\nForwardToConsole=yes\nTTYPath=/dev/ttyS0\n')
  copyFileSync(tarball, join(root, 'tmp', basename(tarball)))
  const instructions = readFileSync(DOCKERFILE, 'utf8').replaceAll('\\\n', '')
  const inRoot = 'mount -t proc proc "$0/proc" && mount --bind /dev "$0/dev" && exec chroot "$0" sh -c "$1"'
  for (const [, command = ''] of instructions.matchAll(/^RUN (.*)$/gm))
    await execa('unshare', ['--mount', '--net', 'sh', '-c', inRoot, root, command], {
      env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin' },
      extendEnv: false,
    })
}

export function setVersion(root: string, version: string): void {
  const path = join(root, 'etc/kairos-release')
  writeFileSync(
    path,
    readFileSync(path, 'utf8').replace(/^KAIROS_VERSION=.*$/m, `KAIROS_VERSION="${version}"`),
  )
}

/** Packs a root directory into an OS image file for `muster upgrade`. */
export async function makeSlotImage(root: string, path: string): Promise<void> {
  await makeFileSystem(root, path)
  await addMountPoints(path)
}
