#!/bin/bash
# Boots Debian with a real systemd on a lab machine, using the host's programs and a root directory on the machine's
# disk. The script runs as PID 1 of new PID and mount namespaces, and finally executes systemd. It must not change the
# host, so /usr, /etc and the dpkg database are overlays, and global sysctls are read-only. With an image (lab/cloud),
# /usr comes from that image, and the image's other files are already on the machine's disk.
set -eu
disk=$1 shared=$2 person=$3 image=${4-}
root=$disk/root

overlay() {
  mkdir -p "$disk/layers$1/"{upper,work} "$root$1"
  mount -t overlay overlay -o "lowerdir=$image$1,upperdir=$disk/layers$1/upper,workdir=$disk/layers$1/work" "$root$1"
}

mount_disk() {
  mkdir -p "$root"/{dev,etc,home,media,mnt,opt,proc,root,run,srv,sys,tmp,var/{cache,tmp,log/{apt,journal}}} "$disk/local/"{bin,sbin}
  chmod 1777 "$root"/{tmp,var/tmp}
  mount --bind "$root" "$root"
  for link in /bin /sbin /lib /lib64 /var/run /var/lock; do [ ! -L $link ] || cp -PfT $link "$root$link"; done
  overlay /usr
  mount --bind "$disk/local" "$root/usr/local"
  [ -z "$image" ] || return 0
  overlay /var/lib/dpkg
  # The lab has already made /etc an overlay, which contains the machine's host name and machine ID.
  mount --rbind /etc "$root/etc"
}

mount_devices() {
  mount -t tmpfs -o mode=755 dev "$root/dev"
  mkdir "$root"/dev/{net,pts,shm}
  for device in null zero full random urandom tty net/tun; do cp -a /dev/$device "$root/dev/$device"; done
  mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts "$root/dev/pts"
  ln -s pts/ptmx "$root/dev/ptmx"
  # A kubelet does not start without the kernel's log.
  ln -s null "$root/dev/kmsg"
}

read_only() { mount -o remount,bind,ro "$1"; }

mount_kernel() {
  mount -t tmpfs -o mode=755 run "$root/run"
  mkdir -p "$root$shared"
  mount --bind "$shared" "$root$shared"
  mount --rbind /sys "$root/sys"
  read_only "$root/sys"
  mount -t proc proc "$root/proc"
  mount --bind "$root/proc/sys" "$root/proc/sys"
  mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
  read_only "$root/proc/sys"
  mount --bind "$boot_id" "$root/proc/sys/kernel/random/boot_id"
  # The kubelet writes these sysctls, which would affect the host. Bind-mount plain files over them.
  for knob in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}}; do
    [ -e /proc/sys/$knob ] || continue
    cat /proc/sys/$knob >"/run/${knob##*/}"
    mount --bind "/run/${knob##*/}" "$root/proc/sys/$knob"
  done
}

# Masks the host's services except journald, D-Bus and logind, because others could load modules or clear directories.
install_system() {
  [ -n "$image" ] || rm -rf /etc/systemd/system
  rm -rf /etc/apt/sources.list* /etc/apt/apt.conf.d /etc/sudoers.d /etc/{muster,rancher} /usr/sbin/policy-rc.d
  mkdir -p /etc/systemd/{system,system-generators,system.conf.d,journald.conf.d} /etc/apt/{sources.list.d,apt.conf.d} /etc/sudoers.d
  for unit in /usr/lib/systemd/system/*.wants/*; do
    case ${unit##*/} in
      systemd-journald.s* | systemd-journald-dev-log.socket | systemd-journal-flush.service | dbus.* | systemd-logind.service) ;;
      *) ln -sf /dev/null "/etc/systemd/system/${unit##*/}" ;;
    esac
  done
  for generator in /usr/lib/systemd/system-generators/*; do ln -s /dev/null "/etc/systemd/system-generators/${generator##*/}"; done
  printf '[Journal]\nReadKMsg=no\nAudit=no\nRateLimitBurst=0\n' >/etc/systemd/journald.conf.d/lab.conf
  # containerd's shims ignore SIGTERM, so every reboot waits for this timeout. Debian's default is 90 s.
  printf '[Manager]\nDefaultTimeoutStopSec=30s\n' >/etc/systemd/system.conf.d/lab.conf
  echo 'Dpkg::Progress-Fancy false; Binary::apt::Dpkg::Progress-Fancy false;' >/etc/apt/apt.conf.d/lab
  : >/etc/fstab
  : >/etc/environment
  echo 'nameserver 192.0.2.53' >/etc/resolv.conf
  printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$(hostname)" >/etc/hosts
  ln -sf ../bin/systemctl /usr/sbin/reboot
  useradd --create-home --skel /dev/null --shell /bin/bash "$person"
  echo "$person ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/person
  [ -z "$image" ] || sh -e /root/customize-image
  touch /var/lib/installed
}

boot_id=/run/boot-id
cat /proc/sys/kernel/random/boot_id >$boot_id
mount_disk
mount_devices
mount_kernel
cd "$root"
pivot_root . mnt
umount --lazy /mnt
# systemd does this only outside of containers, and kubelets rely on it.
mount --make-rshared /
[ -e /var/lib/installed ] || install_system

# In a container systemd leaves the kernel and the disks alone, also when it shuts down.
systemd=(env -i container=lab /usr/lib/systemd/systemd --unit=multi-user.target)
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
  # With cgroup v2 systemd needs a group without the lab's own processes.
  mkdir /sys/fs/cgroup/system
  echo 0 >/sys/fs/cgroup/system/cgroup.procs
  exec unshare --cgroup sh -ec 'umount /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup; exec "$@"' sh "${systemd[@]}"
fi
# Otherwise systemd would mount the controllers that the computer does not use.
read_only /sys/fs/cgroup
exec "${systemd[@]}"
