#!/bin/busybox sh
# A minimal substitute for the immucore of Kairos: finds the image that GRUB took the kernel from, mounts it by
# the label that the command line names, and switches to it. Reboots on failure (rd.emergency=reboot).
/bin/busybox --install -s /bin
export PATH=/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for module in @DRIVERS@; do insmod /lib/$module.ko; done

emergency() {
  echo "initrd: $1"
  sleep 1
  reboot -f
}

for word in $(cat /proc/cmdline); do
  case $word in
    cos-img/filename=*) file=${word#cos-img/filename=} ;;
    root=LABEL=*) label=${word#root=LABEL=} ;;
  esac
done
case $file in
  */recovery.img) partition=COS_RECOVERY ;;
  *) partition=COS_STATE ;;
esac

tries=0
until device=$(findfs LABEL=$partition); do
  tries=$((tries + 1))
  [ $tries -lt 50 ] || emergency "no partition $partition"
  sleep 0.1
done
mount -t ext4 -o ro $device /state || emergency "cannot mount $partition"
losetup /dev/loop0 /state$file || emergency "no image $file"
[ "$(findfs LABEL=$label)" = /dev/loop0 ] || emergency "$file is not labelled $label"
mount -t ext2 -o ro /dev/loop0 /root || emergency "cannot mount $file"

mount -t tmpfs run /root/run
mkdir -p /root/run/initramfs/cos-state
# Keep the partition that contains the booted image mounted where Kairos mounts it.
mount --move /state /root/run/initramfs/cos-state
mount -t ext4 $(findfs LABEL=COS_OEM) /root/oem
# Unlike a real recovery system, always mount the persistent partition, because it contains the guest program.
mount -t ext4 $(findfs LABEL=COS_PERSISTENT) /root/usr/local
umount /sys
exec switch_root /root /init
