/**
 * Builds a disk with one deployment of a bootc image. `bootc install` needs a block device and bootupd, so only its
 * deployment step runs here. QEMU directly loads a GRUB that reads OSTree's boot entries.
 */
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'

/** Runs the script $2 in a read-only chroot of the image $0, with the working directory $1 mounted at /tmp. */
const IN_IMAGE = `
set -e
mount -o bind,ro "$0" "$0"
mount --bind "$1" "$0/tmp"
mount -t proc proc "$0/proc"
mount --bind /dev "$0/dev"
mount -t tmpfs tmpfs "$0/run"
mount -t tmpfs tmpfs "$0/var"
mkdir "$0/var/tmp"
exec chroot "$0" sh -ec "$2"
`
const INSTALL = `
cd /tmp
mkdir sysroot
ostree admin init-fs --modern sysroot
ostree admin stateroot-init --sysroot=sysroot default
ostree config --repo=sysroot/ostree/repo set sysroot.bootloader none
ostree config --repo=sysroot/ostree/repo set sysroot.bootprefix true
ostree config --repo=sysroot/ostree/repo set sysroot.readonly true
bootc internals ostree-container image deploy --sysroot /tmp/sysroot --stateroot default \
  --imgref ostree-unverified-image:oci:/tmp/layout --karg root=/dev/vda --karg rw --karg console=ttyS0 --karg quiet
grub-mkimage -O i386-pc -p '(hd0)/boot/grub' -o grub.img biosdisk ext2 normal linux blsuki serial terminal
`
const GRUB_CFG = 'serial\nterminal_output serial\nset timeout=0\nblscfg --path /boot/loader/entries\n'
const DISK_SIZE = '6G'

export interface BootcDisk {
  /** The path of the raw disk image, which has no partition table. */
  readonly disk: string
  /** The QEMU arguments that load GRUB. */
  readonly bootLoader: readonly string[]
}

/**
 * @param tools the files of a bootc image, with GRUB 2.14 or later
 * @param directory contains the image to install in `layout`, and the contents of /var/data in `data`
 */
export async function makeBootcDisk(tools: string, directory: string): Promise<BootcDisk> {
  const at = (name: string): string => join(directory, name)
  await execa(
    'unshare',
    ['--mount', '--net', '--pid', '--fork', 'sh', '-c', IN_IMAGE, tools, directory, INSTALL],
    {
      // An immutable deployment could not be removed afterwards.
      env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin', OSTREE_SYSROOT_DEBUG: 'mutable-deployments' },
      extendEnv: false,
    },
  )
  mkdirSync(at('sysroot/boot/grub'))
  writeFileSync(at('sysroot/boot/grub/grub.cfg'), GRUB_CFG)
  renameSync(at('data'), at('sysroot/ostree/deploy/default/var/data'))
  await execa('mke2fs', ['-q', '-t', 'ext4', '-d', at('sysroot'), at('disk'), DISK_SIZE])
  return { disk: at('disk'), bootLoader: ['-kernel', at('grub.img')] }
}
