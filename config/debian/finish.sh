#!/bin/sh
# Makes the image in which it runs boot from A/B slots. It needs no package manager and no network, and can be repeated.
# `muster image finish` and install.sh run it. It uses these files in its directory:
#
#   files/             copied over the root
#   initramfs-tools/   the boot scripts, which are copied to /etc on every base
#   dracut/            a dracut module that runs the same boot scripts
#   steps/NN-*.sh      sourced in numerical order
#
# The argument is the image's version, by default the time. FILES is a directory that is copied over the root before the
# initrd is built, preserving file modes.
set -eu
umask 022
export LC_ALL=C
here=$(dirname "$(readlink -f "$0")")

main() {
	set_up
	set_version "${1:-$(date -u +%Y.%m.%d-%H%M)}"
	forget_machine
	[ -z "${FILES:-}" ] ||
		tar -C "$FILES" --owner=0 --group=0 --mode=go-w -c . | tar -C / --keep-directory-symlink --no-overwrite-dir -x
	record_own_files
	# journald keeps the logs of earlier boots only if this directory exists.
	mkdir -p /var/log/journal
	echo 'step: initrd'
	choose_kernel
	make_initrd
}

# Runs once for each version of these files, so that a derived image keeps its own changes to services and settings.
set_up() {
	sum=$(cd "$here" && find . -type f -exec sha256sum {} + | sort | sha256sum)
	[ "$sum" != "$(cat /etc/cos/set-up.sha256 2>/dev/null)" ] || return 0
	lay "$here/files" /
	lay "$here/initramfs-tools" /etc/initramfs-tools
	lay "$here/dracut" /usr/lib/dracut
	for step in "$here"/steps/*.sh; do
		echo "step: ${step##*/}"
		. "$step"
	done
	mkdir -p /etc/cos
	echo "$sum" >/etc/cos/set-up.sha256
}

# lay DIRECTORY TARGET: copies a tree, world-readable and writable only by root regardless of the checkout's umask.
lay() {
	mkdir -p "$2"
	tar -C "$1" --owner=0 --group=0 --mode=u+rw,go=u-w -c . | tar -C "$2" --keep-directory-symlink -x
}

has_unit() { [ -e "/usr/lib/systemd/system/$1" ]; }

disable_if_installed() { if has_unit "$1"; then systemctl disable "$@"; fi; }

# muster reports the first version in os-release. The distribution's version does not identify a build.
set_version() {
	sed -i --follow-symlinks -e "1i IMAGE_VERSION=$1" -e '/^IMAGE_VERSION=/d' /etc/os-release
}

# All machines share this image, so remove everything that identifies a single machine or the build host.
forget_machine() {
	rm -f /etc/ssh/ssh_host_* /etc/iscsi/initiatorname.iscsi /var/lib/dbus/machine-id
	rm -f /var/lib/systemd/random-seed /var/lib/systemd/credential.secret /etc/.resolv.conf.systemd-resolved.bak
	: >/etc/machine-id
}

# Records the checksums that /usr/lib/muster/own-files compares at boot. The directories that an owner has made
# persistent are not searched, because an upgrade must not replace a database with the empty one of its package.
record_own_files() {
	list=/usr/share/muster/own-files.sha256
	mkdir -p "${list%/*}"
	{
		[ ! -e $list ] || cut -c 67- $list
		[ -z "${FILES:-}" ] || [ ! -d "$FILES/var" ] || find "$FILES/var" -type f -printf 'var/%P\n'
		for data in usr/local/share/ca-certificates var/lib/k0s var/lib/kubelet var/lib/rancher; do
			[ ! -d /$data ] || find /$data -type f -printf "$data/%P\n"
		done
	} | while read -r path; do
		[ ! -f "/$path" ] || (cd / && sha256sum --zero "$path")
	done | tr '\0' '\n' | sort -u >$list.new
	mv $list.new $list
}

# Sets `release` to the kernel that was installed last if the packages maintain /boot/vmlinuz, and else to the newest.
choose_kernel() {
	if grep -qs '^link_in_boot = yes' /etc/kernel-img.conf && [ -e /boot/vmlinuz ] && release=$(readlink /boot/vmlinuz); then
		release=${release#*vmlinuz-}
		return
	fi
	for release in $(ls /lib/modules | sort -rV); do
		[ -e "/boot/vmlinuz-$release" ] || cp "/lib/modules/$release/vmlinuz" "/boot/vmlinuz-$release" 2>/dev/null || continue
		ln -sf "vmlinuz-$release" /boot/vmlinuz
		return
	done
	fail 'no kernel matches a directory in /lib/modules'
}

make_initrd() {
	echo "kernel: $release"
	initrd=/boot/initrd.img-$release
	if command -v dracut >/dev/null; then
		dracut --force --quiet --reproducible "$initrd.new" "$release"
		modules=$(lsinitrd --mod "$initrd.new")
		echo "$modules" | grep -qx muster || fail 'dracut left out the module "muster": check /etc/dracut.conf.d'
		! echo "$modules" | grep -qx systemd ||
			fail 'muster cannot boot with systemd in the initrd: remove the modules that need it from /etc/dracut.conf.d'
	else
		SOURCE_DATE_EPOCH=1 mkinitramfs -o "$initrd.new" "$release"
	fi
	# An initrd that has not changed stays out of the new layer.
	if cmp -s "$initrd.new" "$initrd"; then
		rm "$initrd.new"
	else
		mv "$initrd.new" "$initrd"
		[ ! -L /boot/initrd ] || report_rebuilt_initrd
	fi
	ln -sf "${initrd##*/}" /boot/initrd
}

report_rebuilt_initrd() {
	echo "note: the initrd was rebuilt, so a change to any earlier line adds $(du -m "$initrd" | cut -f 1) MiB to the machines' download"
	echo '  hint: to keep updates small, also run `muster image finish` before the lines that change often, such as COPY'
}

fail() {
	echo "$1" >&2
	exit 1
}

main "$@"
