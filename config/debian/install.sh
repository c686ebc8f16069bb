#!/bin/sh
# Turns a minimal Debian with muster into an OS that boots from A/B slots. `muster image build` and the Dockerfile run
# this script as root inside the image, with fresh package lists. It installs packages/*.txt, and then runs finish.sh.
# Each line of these lists uses Debian's dependency syntax: `a`, `a | b`, `a [amd64]`.
#
# The script's arguments are additional packages. VIRTUAL=yes selects the kernel for virtual machines and skips
# packages/firmware.txt. KERNEL selects any other kernel package.
set -eu
umask 022
here=$(dirname "$(readlink -f "$0")")
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
arch=$(dpkg --print-architecture)

wanted() {
	for list in "$here"/packages/*.txt; do
		[ "${VIRTUAL:-no}:${list##*/}" = yes:firmware.txt ] || sed 's/#.*//; /^[[:space:]]*$/d' "$list"
	done
	if [ -n "${KERNEL:-}" ]; then
		echo "$KERNEL"
	elif [ "${VIRTUAL:-no}" = yes ]; then
		echo "linux-image-cloud-$arch | linux-image-virtual"
	else
		echo "linux-image-$arch | linux-image-generic"
	fi
	for package in "$@"; do echo "$package"; done
}

# Disable update-initramfs during installation, because many packages trigger it and each run is slow.
dpkg-divert --quiet --rename --add /usr/sbin/update-initramfs
ln -s /bin/true /usr/sbin/update-initramfs
# Make kernel packages maintain their symlinks in /boot.
echo 'link_in_boot = yes' >/etc/kernel-img.conf
echo 'step: packages'
apt-get satisfy --yes --no-install-recommends "$(wanted "$@" | paste -s -d , -)"
rm /usr/sbin/update-initramfs
dpkg-divert --quiet --rename --remove /usr/sbin/update-initramfs

rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/*
sh "$here/finish.sh"
