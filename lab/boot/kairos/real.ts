/** The real Kairos, from outside the checkout, with muster in it as config/kairos/Dockerfile puts it there. */
import { copyFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { execa } from 'execa'
import { makeFileSystem } from '../../../src/host/os/images/file-system.ts'
import { addMountPoints } from '../../../src/host/os/images/mount-points.ts'

const DOCKERFILE = join(import.meta.dirname, '../../../config/kairos/Dockerfile')
/** This stage asks the metadata addresses of a dozen clouds at each boot. */
const DATASOURCE = 'system/oem/00_datasource.yaml'
const JOURNAL = 'usr/lib/systemd/journald.conf.d/serial.conf'

/**
 * Its journal goes to the serial console.
 * @param base the files of a *core* image, which are only read @param tarball muster's, from `npm run build`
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

/** The file that `muster upgrade` takes. */
export async function makeSlotImage(root: string, path: string): Promise<void> {
  await makeFileSystem(root, path)
  await addMountPoints(path)
}
