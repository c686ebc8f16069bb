#!/bin/bash
# Adds muster's boot scripts to a dracut initrd, with the same programs and drivers as initramfs-tools/hooks.

depends() {
	echo bash base kernel-modules
}

installkernel() {
	instmods ext4 loop overlay =drivers/watchdog lpc_ich i2c_i801 atkbd i8042 hid-generic usbhid xhci-pci ehci-pci
}

install() {
	local name
	inst_multiple blkid busybox e2fsck e2label mke2fs partx resize2fs sfdisk
	for name in boot-watch init-top/boot-watch recovery reset slots; do
		inst_simple "/etc/initramfs-tools/scripts/$name" "/scripts/$name"
	done
	inst_simple "$moddir/functions" /scripts/functions
	mkdir -p "$initdir/usr/lib/reset" "$initdir/scripts/applets"
	ln -s "$(find_binary mke2fs)" "$initdir/usr/lib/reset/mke2fs"
	printf '[options]\nbroken_system_clock = true\n' >"$initdir/etc/e2fsck.conf"
	inst_hook cmdline 90 "$moddir/accept-root.sh"
	inst_hook mount 10 "$moddir/mount-slot.sh"
}
