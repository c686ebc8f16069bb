#!/bin/sh
# Turns a minimal Debian with muster into an OS that boots from A/B slots. `muster image build` and the Dockerfile run
# this script as root inside the image, with fresh package lists. It processes these files in its directory, in order:
#
#   packages/*.txt     installed together. Each line uses Debian's dependency syntax: `a`, `a | b`, `a [amd64]`
#   files/             copied over the root, and initramfs-tools/ to /etc
#   steps/NN-*.sh      run in numerical order, with `sh -eu`, without network
#
# The initrd is built last. The script's arguments are additional packages. VIRTUAL=yes selects the kernel for virtual
# machines and skips packages/firmware.txt. KERNEL selects any other kernel package. FILES is a directory that is copied
# over the root after the steps, preserving file modes.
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

# lay DIRECTORY TARGET: copies a tree, world-readable and writable only by root regardless of the checkout's umask.
lay() {
	tar -C "$1" --owner=0 --group=0 --mode=u+rw,go=u-w -c . | tar -C "$2" --keep-directory-symlink -x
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

lay "$here/files" /
lay "$here/initramfs-tools" /etc/initramfs-tools
for step in "$here"/steps/*.sh; do
	echo "step: ${step##*/}"
	sh -eu "$step"
done

[ -z "${FILES:-}" ] ||
	tar -C "$FILES" --owner=0 --group=0 --mode=go-w -c . | tar -C / --keep-directory-symlink --no-overwrite-dir -x
# Record the checksums that /usr/lib/muster/own-files compares at boot.
mkdir -p /usr/share/muster
(if [ -n "${FILES:-}" ] && [ -d "$FILES/var" ]; then cd "$FILES" && find var -type f -exec sha256sum --zero {} +; fi) |
	tr '\0' '\n' | LC_ALL=C sort >/usr/share/muster/own-files.sha256

echo 'step: initrd'
version=$(readlink /boot/vmlinuz)
version=${version#*vmlinuz-}
update-initramfs -c -k "$version"
ln -sf "initrd.img-$version" /boot/initrd

rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/*
# journald keeps the logs of earlier boots only if this directory exists.
mkdir /var/log/journal
