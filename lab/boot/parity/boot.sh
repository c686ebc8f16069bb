#!/bin/sh
# boot.sh DISK COMMAND: runs the boot scripts of a machine's active slot in a chroot, and then COMMAND. DISK has one
# directory for each partition. The caller provides new mount, network, PID and UTS namespaces.
set -e
[ $$ = 1 ]
disk=$1 command=$2 rootmnt=$1/root
umask 022
mount -t ext4 -o ro,loop "$disk/state/cOS/active.img" "$rootmnt"
for directory in dev run tmp; do mount -t tmpfs -o mode=755 tmpfs "$rootmnt/$directory"; done
cd "$rootmnt"
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
# journald reads its own cgroup, and must leave the kernel's audit setting unchanged.
mount --rbind /sys/fs/cgroup sys/fs/cgroup
mkdir -p run/systemd/journald.conf.d
printf '[Journal]\nAudit=\n' >run/systemd/journald.conf.d/lab.conf
cp -a /dev/null /dev/urandom /dev/loop-control dev/
for number in $(seq 0 127); do mknod "dev/loop$number" b 7 "$number"; done
ln -s /run/systemd/journal/dev-log dev/log
# Without this setting, a search for a label would find the loop devices of other tests.
echo EVALUATE=udev >run/blkid.conf
mkdir -p run/cos run/systemd/system run/initramfs/cos-state run/muster-cloud-config/recovery/cOS
touch run/cos/active_mode
mount --bind "$disk/state" run/initramfs/cos-state
mount --bind "$disk/recovery" run/muster-cloud-config/recovery/cOS
mount --bind "$disk/oem" oem
mount --bind "$disk/persistent" usr/local

slots_scripts=$rootmnt/etc/initramfs-tools/scripts
. "$slots_scripts/slots"
slots_state=$rootmnt$slots_state
panic() { echo "$*" >&2 && exit 1; }
# The real program would wait for all of this computer's disks.
sync() { :; }
slots_change "$rootmnt/run/overlay" etc var
slots_lay_out
slots_name "$rootmnt/usr/local/etc"

exec chroot . env -i PATH=/usr/sbin:/usr/bin SYSTEMD_OFFLINE=1 BLKID_CONF=/run/blkid.conf sh -ec '
	{
		MEMORY_PRESSURE_WATCH=/dev/null /usr/lib/systemd/systemd-journald &
		until [ -S /run/systemd/journal/io.systemd.journal ]; do sleep 0.1; done
		/usr/lib/muster/cloud-config
		journalctl --flush
		systemd-tmpfiles --create --remove --boot --exclude-prefix=/dev --exclude-prefix=/proc --exclude-prefix=/sys
		cloud-init init --local
		cloud-init init
		journalctl --sync
	} >&2
	sh -ec "$1"' sh "$command"
