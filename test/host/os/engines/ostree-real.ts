/**
 * A machine with the real OSTree and greenboot. Scripts replace GRUB and the initrd. The OS versions are
 * consecutive commits of one branch.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { OstreeTool } from '../../../../src/host/os/engines/ostree.ts'
import { deploymentFailure } from '../../../../src/host/os/engines/rpm-ostree.ts'
import type { SlotEngine, StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { TestMachine, Version } from '../slot-engine.ts'
import { by } from './fake.ts'
import type { RealMachine } from './real-machine.ts'
import { SystemdMachine } from './real-systemd.ts'

/** Keeps GRUB's variables in a plain file. */
const GRUB_EDITENV = `#!/bin/sh
[ "$1" = list ] || shift
action=$1; shift
[ $action != list ] || exec cat /boot/grubenv
for word; do
  sed -i "/^\${word%%=*}=/d" /boot/grubenv
  [ $action = unset ] || echo "$word" >>/boot/grubenv
done`

/** Commits the root file system once for each version, and deploys v1. */
export const INSTALL_OSTREE = `
cat >/usr/bin/grub2-editenv <<'END'
${GRUB_EDITENV}
END
chmod +x /usr/bin/grub2-editenv
ln -sf ../bin/systemctl /usr/sbin/reboot
rm -rf /etc/systemd/system/*.wants
systemctl enable greenboot-healthcheck greenboot-grub2-set-counter greenboot-grub2-set-success \\
  greenboot-rpm-ostree-grub2-check-fallback redboot-auto-reboot
systemd-machine-id-setup
mkdir -p /usr/lib/modules/1 /usr/lib/greenboot/check/required.d /usr/lib/greenboot/check/wanted.d
echo kernel >/usr/lib/modules/1/vmlinuz
echo initrd >/usr/lib/modules/1/initramfs.img

mkfs.ext4 -q "$0"
mount "$0" /mnt
mkdir /mnt/tree
cd /mnt/tree
cp -a /usr /bin /sbin /lib /lib64 .
rm -rf usr/etc usr/local
cp -a /etc usr/etc
mkdir boot dev lab mnt proc run sys sysroot tmp var
ln -s sysroot/ostree ostree
ln -s var/opt opt
ln -s ../var/usrlocal usr/local

ostree admin init-fs --modern /mnt
ostree admin os-init --sysroot=/mnt os
touch /mnt/boot/grubenv
mkdir /mnt/ostree/deploy/os/var/opt /mnt/ostree/deploy/os/var/usrlocal
ostree init --repo=/mnt/remote --mode=bare
tree=dir=/mnt/tree
for version in v1 v2 v3; do
  mkdir -p /tmp/version/usr/share
  echo $version >/tmp/version/usr/share/os-version
  ostree commit --repo=/mnt/remote --branch=stable --tree=$tree --tree=dir=/tmp/version --fsync=no \\
    --add-metadata-string=version=$version >/lab/commit-$version
  tree=ref=stable
done
cd /
rm -r /mnt/tree

ostree config --repo=/mnt/ostree/repo set sysroot.bootloader none
ostree remote add --repo=/mnt/ostree/repo --no-gpg-verify fedora file:///sysroot/remote
ostree pull-local --repo=/mnt/ostree/repo /mnt/remote $(cat /lab/commit-v1)
ostree refs --repo=/mnt/ostree/repo --create=fedora:stable $(cat /lab/commit-v1)
ostree admin deploy --sysroot=/mnt --os=os fedora:stable
umount /mnt`

/** Counts boots as greenboot's GRUB configuration does, and mounts the chosen deployment as OSTree's initrd does. */
const MOUNT_DEPLOYMENT = `
disk=$LAB/sysroot
mkdir -p $disk
mount /dev/$DISKS $disk
. $disk/boot/grubenv
entry=1
if [ -n "$boot_counter" ] && [ "$boot_success" = 0 ]; then
  boot_counter=$((boot_counter > 0 ? boot_counter - 1 : -1))
  [ $boot_counter != -1 ] || entry=2
fi
{ echo boot_success=0; [ -z "$boot_counter" ] || echo boot_counter=$boot_counter; } >$disk/boot/grubenv
entry=$(ls -rv $disk/boot/loader/entries/* | sed -n \${entry}p)
mount --bind $disk$(sed -n 's/^options.*ostree=\\([^ ]*\\).*/\\1/p' $entry) "$ROOT"
mount --bind $disk "$ROOT/sysroot"
mount --bind $disk/boot "$ROOT/boot"
mount --bind $disk/ostree/deploy/os/var "$ROOT/var"
mount --bind -o ro "$ROOT/usr" "$ROOT/usr"`

export class RealOstree implements TestMachine {
  readonly machine = new SystemdMachine('')
  readonly record = this.machine.record
  readonly shell = this.machine.shell
  readonly #installer: RealMachine

  constructor(installer: RealMachine) {
    this.#installer = installer
    this.machine.copyDisk(installer)
  }

  /** Creates an engine that stages a deployment as rpm-ostree and bootc do, which makes greenboot count the boots. */
  async engine(): Promise<SlotEngine> {
    const ostree = new OstreeTool(this.shell)
    return this.machine.engine({
      name: ostree.name,
      traits: { ...ostree.traits, stageArms: true },
      observe: () => ostree.observe(),
      rootOf: (slot) => ostree.rootOf(slot),
      confirm: () => ostree.confirm(),
      rollback: (armed) => ostree.rollback(armed),
      fallbackCause: async ({ slot }) => deploymentFailure(this.shell, slot, await ostree.observe()),
      stage: async ({ digest }) => {
        await this.machine.sh('ostree pull fedora "stable@$0"; ostree admin deploy --stage "$0"', digest)
        return digest
      },
    })
  }

  target(version: Version): StageTarget {
    const digest = readFileSync(join(this.#installer.directory, `commit-${version}`), 'utf8').trim()
    return { ...by('fedora:stable', version), digest }
  }

  async boot(): Promise<string> {
    await this.machine.boot({ mountRoot: MOUNT_DEPLOYMENT, init: 'touch /run/ostree-booted' })
    return (await this.machine.sh('cat /usr/share/os-version')).trim()
  }

  remove(): Promise<void> {
    return this.machine.remove()
  }
}
