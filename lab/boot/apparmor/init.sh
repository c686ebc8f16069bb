#!/bin/sh
# The init process of the AppArmor guest. It prints lines of the form "LABEL: TEXT" for test/boot/apparmor.test.ts.
set -eu
export PATH=/usr/sbin:/usr/bin
trap 'dmesg | grep DENIED | label denial; poweroff -f' EXIT

label() {
  while read -r line; do echo "$1: $line"; done
}

# wait_for TEXT NODE: waits until the node has printed the text.
wait_for() {
  until grep -qs "$1" "/run/$2.log"; do sleep 3; done
}

mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t securityfs securityfs /sys/kernel/security
mount -t devtmpfs devtmpfs /dev
mount -t tmpfs tmpfs /run
echo 0 >/proc/sys/kernel/printk_ratelimit
(cd /etc/apparmor.d && apparmor_parser --skip-cache wg runc)
label profile </sys/kernel/security/apparmor/profiles

# Without automatic module loading the kernel has no WireGuard at first, so muster starts wireguard-go.
echo >/proc/sys/kernel/modprobe
modprobe -a tun veth overlay
ip netns add container
ip -batch - <<END
link set lo up
link add lan up type veth peer name lan netns container
address add 192.0.2.1/24 dev lan
END
ip -netns container -batch - <<END
link set lo up
link set lan up
address add 192.0.2.2/24 dev lan
END

node /guest.mjs 1 2>&1 | tee /run/host.log | label host &
wait_for mesh.not-permitted host
# These are the commands of the problem's hint.
modprobe wireguard
ip link delete muster0

# The second node runs as in a container: on an overlay root, without securityfs, and with runc's AppArmor label.
mkdir /run/upper /run/work /run/root
ip netns exec container aa-exec --profile runc -- sh -ec '
  mount -t overlay -o lowerdir=/,upperdir=/run/upper,workdir=/run/work overlay /run/root
  cd /run/root
  for directory in proc sys dev; do mount --bind /$directory $directory; done
  pivot_root . tmp
  umount -l /tmp
  exec node /guest.mjs 2' 2>&1 | tee /run/container.log | label container &

wait_for '"direct"' host
wait_for '"direct"' container
ping -c 1 -W 60 10.86.0.2 | label ping
