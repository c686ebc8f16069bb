/**
 * Builds a system like Kairos' official images, with muster in it: musl and busybox, a read-only
 * root, /usr/local on the persistent partition, and a cloud-config in /oem.
 */
import {
  chmodSync,
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { staticBusybox } from '../../machines/busybox.ts'
import type { BootParts } from '../disk.ts'

const DIRECTORIES = [
  'bin',
  'boot',
  'dev',
  'etc',
  'lib',
  'oem',
  'proc',
  'root',
  'run',
  'sbin',
  'sys',
  'tmp',
  'etc/init.d',
  'usr/local',
  'var/log',
]
/** The kernel loads WireGuard when muster creates its interface. Installers also need the last three. */
const MODULES = ['overlay', 'virtio_net', 'wireguard', 'virtio_blk', 'virtio_pci', 'efivarfs']

/** @returns the path of a directory with the system's files */
export async function makeBootableRoot(parts: BootParts, tarball: string): Promise<string> {
  const root = join(mkdtempSync(join(parts.directory, 'kairos-')), 'root')
  await makeKairosRoot(root, tarball)
  for (const file of ['vmlinuz', 'initrd']) copyFileSync(join(parts.boot, file), join(root, 'boot', file))
  await addModules(parts.kernel, root)
  return root
}

/** Creates the root file system without a kernel. `tarball` is muster's archive from `npm run build`. */
export async function makeKairosRoot(root: string, tarball: string): Promise<void> {
  for (const at of DIRECTORIES) mkdirSync(join(root, at), { recursive: true })
  await addMusl(root)
  await addBusybox(root)
  writeFileSync(join(root, 'etc/kairos-release'), 'KAIROS_VERSION="v1"\n')
  for (const [file, to] of [
    ['init.sh', 'init'],
    ['system.sh', 'system'],
    ['rc-service.sh', 'sbin/rc-service'],
    ['rc-update.sh', 'sbin/rc-update'],
    ['reboot.sh', 'sbin/reboot'],
  ] as const)
    await execa('install', ['-m', '755', join(import.meta.dirname, file), join(root, to)])
  // Install muster in the same way as config/kairos/Dockerfile.
  await execa('tar', ['-xzf', tarball, '-C', join(root, 'usr'), '--strip-components=1'])
}

/** Adds musl, the only C library in Kairos. */
async function addMusl(root: string): Promise<void> {
  const scratch = mkdtempSync(join(tmpdir(), 'muster-musl-'))
  // apt downloads as the user _apt, which needs write access.
  chmodSync(scratch, 0o777)
  await execa('apt-get', ['download', '-q', 'musl'], { cwd: scratch })
  const [file = ''] = readdirSync(scratch)
  await execa('dpkg-deb', ['-x', join(scratch, file), scratch])
  await execa('cp', ['-L', join(scratch, 'lib/ld-musl-x86_64.so.1'), join(root, 'lib/')])
  rmSync(scratch, { recursive: true })
}

async function addBusybox(root: string): Promise<void> {
  copyFileSync(staticBusybox(), join(root, 'bin/busybox'))
  const { stdout } = await execa(staticBusybox(), ['--list-full'])
  for (const applet of stdout.split('\n')) {
    const to = join(root, applet)
    mkdirSync(dirname(to), { recursive: true })
    if (applet !== 'bin/busybox') symlinkSync('/bin/busybox', to)
  }
}

/** Copies modules with their dependencies. */
export async function addModules(kernel: string, root: string): Promise<void> {
  const [release = ''] = readdirSync(join(kernel, 'lib/modules'))
  const at = `lib/modules/${release}`
  const index = async (base: string): Promise<string> => {
    await execa('busybox', ['depmod', '-b', base, release])
    return readFileSync(join(base, at, 'modules.dep'), 'utf8')
  }
  for (const line of (await index(kernel)).split('\n')) {
    const [file = '', needs = ''] = line.split(':')
    if (!MODULES.some((name) => file.endsWith(`/${name}.ko`))) continue
    for (const each of [file, ...needs.split(' ').filter((path) => path !== '')]) {
      mkdirSync(dirname(join(root, at, each)), { recursive: true })
      copyFileSync(join(kernel, at, each), join(root, at, each))
    }
  }
  await index(root)
}
