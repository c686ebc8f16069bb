/**
 * A MicroOS machine with the real transactional-update, snapper, zypper and health-checker, on openSUSE's subvolume
 * layout. Scripts replace GRUB and the initrd. Each OS version is a repository with one package.
 */
import { SnapperTool } from '../../../../src/host/os/engines/snapper.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { SlotEngine, StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { Version } from '../slot-engine.ts'
import { by } from './fake.ts'
import type { RealMachine } from './real-machine.ts'
import { SystemdMachine } from './real-systemd.ts'
import type { MicroOs } from './snapper-fake.ts'

/** Builds the repositories. The package of `dies` has a health check that fails. */
const MAKE_REPOSITORIES = `
make_package() {
  printf '%s\\n' "Name: $1" "Version: $2" 'Release: 1' 'Summary: test' 'License: MIT' 'BuildArch: noarch' 'AutoReqProv: no' \\
    %description %install 'cp -a /tmp/files/. %{buildroot}' %files "$3" >/tmp/spec
  rpmbuild --quiet -bb --define "_rpmdir /srv/$4" --define '__os_install_post %{nil}' /tmp/spec
  rm -r /tmp/files
}
number=0
for version in v1 v2 v3 dies; do
  number=$((number + 1))
  mkdir -p /tmp/files/usr/share /tmp/files/usr/libexec/health-checker
  echo $version >/tmp/files/usr/share/os-version
  printf '#!/bin/sh\\n[ %s != dies ]\\n' $version >/tmp/files/usr/libexec/health-checker/version.sh
  chmod +x /tmp/files/usr/libexec/health-checker/version.sh
  make_package os $number '/usr/share/os-version
/usr/libexec/health-checker/version.sh' $version
  mkdir -p /tmp/files/usr/share && touch /tmp/files/usr/share/extra
  make_package extra 1 /usr/share/extra $version
  createrepo_c --quiet /srv/$version
done
ln -s v1 /srv/current`

const CONFIGURE = `
mkdir -p /etc/zypp/repos.d /etc/products.d /etc/snapper/configs /usr/lib/sysimage/rpm /var/lib/misc \\
  /var/lib/ca-certificates /var/lib/zypp /var/cache /.snapshots
rm -rf /var/lib/rpm /etc/systemd/system/*.wants
ln -s ../../usr/lib/sysimage/rpm /var/lib/rpm
rpm --dbpath /usr/lib/sysimage/rpm --install /srv/v1/noarch/os-*.rpm
printf '[os]\\nbaseurl=http://127.0.0.1:8080/current\\nautorefresh=1\\ngpgcheck=0\\n' >/etc/zypp/repos.d/os.repo
printf 'SUBVOLUME="/"\\nFSTYPE="btrfs"\\n' >/etc/snapper/configs/root
echo 'SNAPPER_CONFIGS="root"' >/etc/default/snapper
ln -sf /usr/bin/true /usr/bin/grub2-editenv
printf '[Service]\\nExecStart=/usr/bin/busybox httpd -f -p 127.0.0.1:8080 -h /srv\\n[Install]\\nWantedBy=multi-user.target\\n' \\
  >/etc/systemd/system/repository.service
systemctl enable repository health-checker
systemd-machine-id-setup
# In a container, systemd ignores the devices in fstab whose path starts with /dev.
echo '/etc /etc none bind,x-initrd.mount 0 0' >/etc/fstab
for path in .snapshots var opt root srv usr/local; do echo "/run/disk /$path btrfs subvol=/@/$path 0 0"; done >>/etc/fstab`

const FORMAT = `
mkfs.btrfs --quiet "$0"
mount "$0" /mnt
first=/mnt/@/.snapshots/1/snapshot
btrfs subvolume create /mnt/@
mkdir /mnt/@/usr
for path in .snapshots var opt root srv usr/local; do btrfs subvolume create /mnt/@/$path; done
mkdir /mnt/@/.snapshots/1
btrfs subvolume create $first $first/etc
echo '<?xml version="1.0"?><snapshot><type>single</type><num>1</num><date>2026-12-20 10:00:00</date></snapshot>' \\
  >/mnt/@/.snapshots/1/info.xml
rsync -aHx --exclude '/var/*' --exclude '/srv/*' / $first/
rsync -a /var /srv /mnt/@/
btrfs property set $first ro true
btrfs subvolume set-default $first
umount /mnt`

/** Mounts the default snapshot, and does the work of openSUSE's initrd. */
const INITRD = `
ln -s /dev/$DISKS /run/disk
mount /.snapshots
mount /var
mount /etc
if [ -e /etc/etc.syncpoint ]; then
  parent=$(cat /etc/etc.syncpoint/transactional-update.comparewith)
  /usr/libexec/transactional-update-sync-etc-state /.snapshots/$parent/snapshot/etc /etc /etc/etc.syncpoint
fi`

export const INSTALL_MICROOS = `${MAKE_REPOSITORIES}\n${CONFIGURE}\n${FORMAT}`

export class RealMicroOs implements MicroOs {
  readonly machine = new SystemdMachine('')
  readonly record = this.machine.record
  /** Like every service, muster passes this variable on, which silences transactional-update. */
  readonly shell: Shell = {
    ...this.machine.shell,
    run: (program, args, options) =>
      this.machine.shell.run('env', ['SYSTEMD_EXEC_PID=1', program, ...args], options),
  }

  constructor(installer: RealMachine) {
    this.machine.copyDisk(installer)
  }

  /** Creates the engine. Before it stages a version, the repository starts to offer that version. */
  async engine(): Promise<SlotEngine> {
    const tool = await SnapperTool.start(this.shell)
    const stage = tool.stage.bind(tool)
    tool.stage = async (target) => {
      await this.machine.sh('ln -sfn "$0" /srv/current', target.version ?? '')
      return await stage(target)
    }
    return this.machine.engine(tool)
  }

  target(version: Version): StageTarget {
    return by('dup', version)
  }

  async boot(): Promise<string> {
    await this.machine.boot({ mountRoot: 'mount /dev/$DISKS "$ROOT"', init: INITRD })
    return (await this.machine.sh('cat /usr/share/os-version')).trim()
  }

  withoutUpdates(): StageTarget {
    return { ...by('dup', 'v2'), version: 'v1' }
  }

  async disconnect(): Promise<StageTarget> {
    await this.machine.sh('systemctl stop repository')
    return by('up', 'v2')
  }

  settings(): Promise<string> {
    return this.machine.sh('cat /etc/zypp/repos.d/*; find /run -maxdepth 1 -name reboot-needed')
  }

  async failPluginOnClose(): Promise<void> {
    const plugin = '#!/bin/sh\n[ "$1" != finalize-pre ] || { echo "no space for the initrd" >&2; exit 1; }\n'
    await this.machine.sh('printf %s "$0" | install -D /dev/stdin /etc/tukit/plugins/fails', plugin)
  }

  remove(): Promise<void> {
    return this.machine.remove()
  }
}
