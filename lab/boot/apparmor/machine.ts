/**
 * Boots a small QEMU guest, without a network interface, that enforces AppArmor's upstream profile for wg. The kernel and
 * the profile come from Debian unstable, because Debian 12 and 13 lack the profile.
 */
import { copyFileSync, globSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'
import { execa } from 'execa'
import { DEBIAN_KEYRING } from '../../../src/tools/system/mmdebstrap.ts'
import { MIRROR } from '../older-system.ts'

const PACKAGES = [
  'apparmor',
  'busybox',
  'dash',
  'iproute2',
  'kmod',
  'libatomic1',
  'liblzma5',
  'wireguard-go',
  'wireguard-tools',
]
/** Indexing only these modules saves decompressing a thousand others. */
const MODULES = '{wireguard,tun,veth,overlay,*udp_tunnel,lib/crypto/*}.ko*'
const BOOT_MS = 700_000

/** @returns the console output of the guest, which runs init.sh and powers off */
export async function runAppArmorGuest(directory: string): Promise<string> {
  const [root, disk] = [join(directory, 'root'), join(directory, 'disk')]
  const { files, release } = await downloadPackages(join(directory, 'apt'))
  await makeRoot(root, files, release)
  await execa('mke2fs', ['-q', '-t', 'ext4', '-d', root, disk, '600M'])
  const { all } = await execa(
    'qemu-system-x86_64',
    [
      ...['-accel', 'tcg', '-m', '1024', '-nographic', '-no-reboot', '-nic', 'none'],
      // The guest's clock counts instructions, so a busy host does not trigger muster's timeouts.
      ...['-icount', 'shift=1'],
      ...['-kernel', join(root, 'usr/lib/modules', release, 'vmlinuz')],
      // The kernel has NVMe and ext4 built in, so it needs no initramfs.
      ...[
        '-drive',
        `file=${disk},format=raw,if=none,id=root,cache=unsafe`,
        '-device',
        'nvme,drive=root,serial=1',
      ],
      ...['-append', 'root=/dev/nvme0n1 rootwait rw init=/init console=ttyS0 quiet panic=-1 mitigations=off'],
    ],
    {
      stdin: 'ignore',
      stdout: ['pipe', { file: join(directory, 'console.log') }],
      all: true,
      timeout: BOOT_MS,
    },
  )
  return all
}

/** Uses a separate apt state, so that the host's sources and packages stay unchanged. */
async function downloadPackages(state: string): Promise<{ files: string[]; release: string }> {
  for (const name of ['lists', 'archives']) mkdirSync(join(state, name, 'partial'), { recursive: true })
  writeFileSync(join(state, 'sid.list'), `deb [signed-by=${DEBIAN_KEYRING}] ${MIRROR} sid main\n`)
  const options = [
    ...[`State=${state}`, 'State::status=/dev/null', `Cache=${state}`, 'Cache::pkgcache=packages.bin'],
    ...['Etc::sourcelist=/dev/null', `Etc::sourceparts=${state}`],
  ].flatMap((option) => ['-o', `Dir::${option}`])
  await execa('apt-get', [...options, 'update', '--error-on=any'])
  const { stdout } = await execa('apt-cache', [...options, 'depends', 'linux-image-cloud-amd64'])
  const release = /linux-image-(\d\S+)/.exec(stdout)?.[1]
  if (release === undefined) throw new Error('Debian unstable has no cloud kernel for amd64')
  const names = [...PACKAGES, `linux-binary-${release}`, `linux-modules-${release}`]
  await execa('apt-get', [
    ...options,
    'install',
    '--download-only',
    '--yes',
    '--no-install-recommends',
    ...names,
  ])
  return { files: globSync(join(state, 'archives/*.deb')), release }
}

async function makeRoot(root: string, packages: readonly string[], release: string): Promise<void> {
  for (const file of packages) await execa('dpkg-deb', ['--extract', file, root])
  for (const name of ['dev', 'proc', 'run', 'sys', 'tmp']) mkdirSync(join(root, name), { recursive: true })
  const links = { bin: 'usr/bin', lib: 'usr/lib', lib64: 'usr/lib64', 'var/run': '../run' }
  for (const [name, target] of Object.entries(links)) {
    rmSync(join(root, name), { recursive: true, force: true })
    symlinkSync(target, join(root, name))
  }
  await execa('chroot', [root, '/usr/bin/busybox', '--install', '-s', '/usr/bin'])
  const modules = globSync(`usr/lib/modules/**/${MODULES}`, { cwd: root }).map((path) => `/${path}`)
  await execa('chroot', [root, '/usr/sbin/depmod', release, ...modules])
  copyFileSync(process.execPath, join(root, 'usr/bin/node'))
  await execa('install', [join(import.meta.dirname, 'init.sh'), join(root, 'init')])
  await build({
    entryPoints: [join(import.meta.dirname, 'guest.ts')],
    outfile: join(root, 'guest.mjs'),
    bundle: true,
    platform: 'node',
    format: 'esm',
    banner: { js: "const require = process.getBuiltinModule('module').createRequire(import.meta.url)" },
  })
}
