#!/bin/sh
# The init process of an emulated machine. It sets up the devices and the network.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
# Disable address randomization, so that QEMU translates each program only once.
echo 0 >/proc/sys/kernel/randomize_va_space
modprobe overlay
modprobe virtio_net
number=$(sed 's/.*://; s/^0//' /sys/class/net/eth0/address)
hostname "node-$number"
ip link set lo up
ip link set eth0 up
ip addr add "192.0.2.$number/24" dev eth0
ip route add default dev eth0
[ ! -d /www ] || httpd -h /www
exec /system
