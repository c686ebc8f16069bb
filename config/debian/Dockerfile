# An image of Debian or Ubuntu that machines boot from slots, with muster in it. `npm run build`, then in this
# repository:
#
#     docker build -f config/debian/Dockerfile -t registry.example.org/shop/os:v1 dist
#
# `muster image make` turns it into a disk for the first day. Later versions come with `muster upgrade`.
#
# Your own image begins with `FROM registry.example.org/shop/os:v1`. What belongs there: firmware that the machines'
# network cards want, and how people log in. With openssh-server, each machine makes SSH keys of its own by
#
#     RUN rm -f /etc/ssh/ssh_host_* && mkdir -p /etc/systemd/system/ssh.service.d \
#      && printf '[Service]\nExecStartPre=\nExecStartPre=/usr/bin/ssh-keygen -A\n' >/etc/systemd/system/ssh.service.d/keys.conf
#
# Programs go below /usr, as in `ADD --chmod=755 https://… /usr/bin/k3s`: /usr/local is the machine's own partition.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
# Debian's for this processor, if none is named. For virtual machines linux-image-cloud-amd64 is smaller. Ubuntu has
# linux-image-generic.
ARG KERNEL
COPY muster_*.deb /tmp/
# muster's hook for the initrd comes before the kernel, whose installation makes the initrd. Later kernels lead the
# links in /boot to themselves. Logs of former boots are kept where there is a directory for them.
RUN arch=$(dpkg --print-architecture) \
 && apt-get update \
 && apt-get install -y --no-install-recommends \
      busybox ca-certificates fdisk initramfs-tools iputils-arping systemd-resolved systemd-sysv systemd-timesyncd \
      udev zstd \
      "$(ls /tmp/muster_*_"$arch".deb | sort -V | tail -n 1)" \
 && cp -r /usr/share/muster/initramfs-tools /etc/ \
 && echo 'link_in_boot = yes' >/etc/kernel-img.conf \
 && apt-get install -y --no-install-recommends "${KERNEL:-linux-image-$arch}" \
 && ln -s initrd.img /boot/initrd \
 && rm -rf /tmp/*.deb /var/lib/apt/lists/* /var/cache/apt/* /var/log/* \
 && mkdir /var/log/journal
# Addresses and names by DHCP, on every cable. On a network without a gateway the last route is the default one: k3s
# does not start without, and machines that look for each other have nowhere to ask.
RUN printf '%s\n' '[Match]' 'Name=en* eth*' '[Network]' 'DHCP=yes' \
      '[Route]' 'Destination=0.0.0.0/0' 'Scope=link' 'Metric=4294967295' >/etc/systemd/network/80-dhcp.network \
 && echo 'L+! /etc/resolv.conf - - - - ../run/systemd/resolve/stub-resolv.conf' >/etc/tmpfiles.d/resolv.conf \
 && systemctl enable muster systemd-networkd systemd-resolved systemd-timesyncd
# What keeps packages up to date has nothing to do on a system that nobody can change.
RUN systemctl mask apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service
