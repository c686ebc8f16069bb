#!/bin/sh
# The init process of a root image. It runs only the guest program.
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mount -t tmpfs tmp /tmp
# There is no udev to create this directory.
mkdir -p /dev/disk/by-label
ln -s "$(busybox findfs LABEL=COS_STATE)" /dev/disk/by-label/COS_STATE
mkdir -p /run/cos/recovery
mount -t ext4 -o ro "$(busybox findfs LABEL=COS_RECOVERY)" /run/cos/recovery
# A test can make the system in a slot panic.
for slot in active passive; do
  if [ -e /oem/panics-$slot ] && busybox grep -q /$slot.img /proc/cmdline; then exit 1; fi
done
stty -F /dev/ttyS1 raw -echo
export PATH=/bin:/sbin LD_LIBRARY_PATH=/lib
/usr/local/node /usr/local/guest.mjs
echo "the guest's program has ended"
reboot -f
