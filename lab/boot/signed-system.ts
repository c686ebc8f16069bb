/**
 * A minimal system with Debian 13's signed shim, GRUB and kernel. Its initrd only prints whether Secure Boot is on.
 * Building it runs none of its programs, so any architecture works.
 */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'

export const IS_UP = 'the system of the disk is up'
export const IS_SECURE = `${IS_UP}: Secure boot enabled`

const INIT = `#!/bin/busybox sh
/bin/busybox mount -t devtmpfs dev /dev
echo "${IS_UP}: $(/bin/busybox dmesg | /bin/busybox grep -o -m 1 'Secure boot .*')" >/dev/kmsg
/bin/busybox sleep 1000000
`
const PACKAGES = { x64: ['amd64', 'grub-pc-bin'], arm64: ['arm64'] } as const

/** Builds the system, and returns its root directory as input for `muster image make`. */
export async function makeSignedSystem(directory: string, arch: keyof typeof PACKAGES): Promise<string> {
  const work = mkdtempSync(join(directory, 'signed-'))
  const [debian, root, initrd] = [join(work, 'debian'), join(work, 'root'), join(work, 'initrd')]
  const [name, ...more] = PACKAGES[arch]
  const grub = [`grub-efi-${name}-signed`, `grub-efi-${name}-bin`, ...more]
  const packages = [`linux-image-cloud-${name}`, 'shim-signed', 'busybox-static', ...grub]
  const options = [
    '--variant=extract',
    `--architectures=${name}`,
    '--skip=check/qemu',
    `--include=${packages.join(',')}`,
  ]
  await execa('mmdebstrap', [...options, 'trixie', debian])
  for (const at of [root, initrd])
    for (const each of ['dev', 'etc', 'boot', 'bin']) mkdirSync(join(at, each), { recursive: true })
  const [release = ''] = readdirSync(join(debian, 'usr/lib/modules'))
  const kept = [
    'usr/lib/shim',
    'usr/lib/grub',
    'usr/lib/modules',
    'usr/bin/busybox',
    `boot/vmlinuz-${release}`,
  ]
  await execa('cp', ['--archive', '--link', '--parents', ...kept, root], { cwd: debian })
  await execa('ln', ['-s', 'usr/lib', join(root, 'lib')])
  await execa('ln', ['-s', `vmlinuz-${release}`, join(root, 'boot/vmlinuz')])
  await execa('busybox', ['depmod', '-b', root, release])
  await execa('cp', [join(root, 'usr/bin/busybox'), join(initrd, 'bin')])
  writeFileSync(join(initrd, 'init'), INIT, { mode: 0o755 })
  await execa('sh', ['-c', 'find . | cpio --quiet -o -H newc >"$0"', join(root, 'boot/initrd')], {
    cwd: initrd,
  })
  // `muster image make` requires these files, but this system never uses them.
  writeFileSync(join(root, 'etc/kairos-release'), 'KAIROS_VERSION="v1"\n')
  await execa('install', ['-m', '755', '/dev/null', join(root, 'usr/bin/muster')])
  rmSync(debian, { recursive: true })
  return root
}
