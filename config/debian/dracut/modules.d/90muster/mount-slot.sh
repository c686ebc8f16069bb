#!/bin/sh
# Runs the boot scripts as initramfs-tools does. BusyBox provides the shell, and the programs that the initrd lacks.
"$(command -v busybox)" --install -s /scripts/applets
PATH=$PATH:/scripts/applets rootmnt=$NEWROOT panic=$(getarg panic=) busybox sh -c '
	busybox sh /scripts/init-top/boot-watch
	. /scripts/functions
	. /scripts/slots
	mountroot'
