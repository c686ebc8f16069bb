#!/bin/sh
# Turns a minimal Debian that has muster into a system that boots from slots. `muster image build` and the Dockerfile
# both run it as root inside the new system, with fresh package lists. It takes from beside itself, in this order:
#
#   packages/*.txt     installed together. A line is a dependency as Debian writes it: `a`, `a | b`, `a [amd64]`
#   files/             copied over the root, and initramfs-tools/ to /etc
#   steps/NN-*.sh      run by their numbers, with `sh -eu`, without network
#
# The initrd is made last. Its arguments are more packages. VIRTUAL=yes takes the kernel for virtual machines and leaves
# out packages/firmware.txt; KERNEL names any other kernel. FILES names a folder that is copied over the root after the
# steps, with the modes that its files have.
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

# lay DIRECTORY TARGET. Whatever the umask of the checkout was, all may read the copies, and only root may write them.
lay() {
	tar -C "$1" --owner=0 --group=0 --mode=u+rw,go=u-w -c . | tar -C "$2" --keep-directory-symlink -x
}

# Many packages ask for a new initrd, and each time would take as long as all the rest of their installation.
dpkg-divert --quiet --rename --add /usr/sbin/update-initramfs
ln -s /bin/true /usr/sbin/update-initramfs
# Later kernels lead the links in /boot to themselves.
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
# For files/usr/lib/muster/own-files.
mkdir -p /usr/share/muster
(if [ -n "${FILES:-}" ] && [ -d "$FILES/var" ]; then cd "$FILES" && find var -type f -exec sha256sum --zero {} +; fi) |
	tr '\0' '\n' | LC_ALL=C sort >/usr/share/muster/own-files.sha256

echo 'step: initrd'
version=$(readlink /boot/vmlinuz)
version=${version#*vmlinuz-}
update-initramfs -c -k "$version"
ln -sf "initrd.img-$version" /boot/initrd

rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/*
# Logs of former boots are kept where there is a directory for them.
mkdir /var/log/journal
