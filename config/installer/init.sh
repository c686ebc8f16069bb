#!/bin/busybox sh
# The init process of the installer that `muster image stick` and `muster image serve` boot. It copies the disk image to
# the machine's disk and reboots.
#
# A disk is blank if its first and last MiB are zeros. The partition table is written last, so an installation that a
# power failure interrupts leaves the disk blank and starts again. If any disk contains data, nothing is written until
# the user confirms or lists the machine in --wipe. Over the network, a blank machine also waits for confirmation, because
# the image contains the network token.
/bin/busybox mkdir -p /proc /sys /dev /tmp
/bin/busybox --install -s /bin
export PATH=/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
set -f

MIB=1048576
# The GPT name of the partition that holds the image on a USB stick.
STICK=muster-image
# The prompt timeout in seconds after a network boot. The machine may be an unrelated desktop, so it must not hang.
PATIENCE=300
# /image sets the image's size in MiB, its disk GUID, the byte offset of its EFI partition, and a mark that identifies
# this USB stick or server run. The initrd also contains /boot-entry, and the chunk lists /pieces and /ends. Each chunk
# is a line with offset, size, SHA-256 (0 for zeros) and offset on the USB stick. Units are MiB.
. /image
server='' named='' booted_by='' boot=$(cat /proc/sys/kernel/random/boot_id)
for word in $(cat /proc/cmdline); do
	case $word in
	muster.server=*) server=${word#*=} ;;
	muster.wipe=*) named=${word#*=} ;;
	muster.card=*) booted_by=${word#*=} ;;
	esac
done

# Lists the active kernel consoles, such as the monitor and a serial port.
screens() { cat /sys/class/tty/console/active; }
say() {
	for screen in $(screens); do echo "$*" >"/dev/$screen"; done 2>/dev/null
}

# request PATH [OPTION...]: prints the response of `muster image serve`. An unreachable server is not fatal.
request() {
	[ -n "$server" ] || return 0
	url=$server/$1
	shift
	timeout 10 wget -q -O - "$@" "$url" 2>/dev/null
}
# report STATE TEXT
report() { request "machines/$card/$1" --post-data "$2" >/dev/null; }

# tell STATE TEXT: shows the text on the consoles, and reports it to the server.
tell() {
	say "$2"
	report "$1" "$2"
}

variables=/sys/firmware/efi/efivars
of=8be4df61-93ca-11d2-aa0d-00e098032b8c
# The number of muster's boot entry, 0x4D55, in the little-endian order of BootOrder and BootNext.
OWN_ENTRY=554d

# read_variable NAME: prints a UEFI variable in hexadecimal, without the four bytes of its attributes.
read_variable() { xxd -p "$variables/$1-$of" | tr -d '\n' | cut -c 9-; }
# write_variable NAME HEX: goes through a file, because efivarfs needs the whole value in one write.
write_variable() { echo "07000000$2" | xxd -r -p >/tmp/variable && cat /tmp/variable >"$variables/$1-$of"; }

# Whether a boot entry is network boot, or the USB stick that has started this installer. The patterns are the headers
# of device path nodes: MAC address, USB and USB class (UEFI specification, section 10.3.4).
is_installer_entry() {
	case $(read_variable "Boot$(echo "${1#??}${1%??}" | tr a-f A-F)") in
	*030b2500*) return 0 ;;
	*03050600* | *030f0b00*) [ "$1" = "$(read_variable BootCurrent)" ] ;;
	*) return 1 ;;
	esac
}

# Prints a BootOrder in which muster comes before all other disks and shells. If the owner has put the installer first,
# it stays there, so that the machine can be reinstalled without a keyboard.
new_boot_order() {
	before='' after=''
	for entry in $(read_variable BootOrder | sed 's/..../& /g'); do
		[ "$entry" != $OWN_ENTRY ] || continue
		if [ -z "$after" ] && is_installer_entry "$entry"; then before=$before$entry; else after=$after$entry; fi
	done
	echo "$before$OWN_ENTRY$after"
}

# Makes the firmware boot the new disk, both next time and from then on. Fails on BIOS machines.
boot_next() {
	[ -d /sys/firmware/efi ] || return 1
	modprobe efivarfs 2>/dev/null
	mount -t efivarfs efivarfs $variables 2>/dev/null
	cat /boot-entry >"$variables/Boot4D55-$of" || return 1
	write_variable BootOrder "$(new_boot_order)"
	write_variable BootNext $OWN_ENTRY
} 2>/dev/null

start_again() {
	sync
	reboot -f
	sleep 60
}

# Loads drivers in several rounds, because a driver can reveal more devices. The disk drivers are always loaded, because
# disks may appear after the last round.
load_drivers() {
	devices=
	for round in 1 2 3 4 5 6; do
		found=$(set +f; cat /dev/null $(find /sys/devices -name modalias) | sort -u)
		[ "$found" != "$devices" ] || break
		devices=$found
		modprobe -a -q $devices sd_mod mmc_block 2>/dev/null
		sleep 1
	done
}

# Sets `card` to the MAC address that identifies this machine: that of the boot interface, or of the first interface.
find_card() {
	card=$(echo "$booted_by" | tr A-F a-f)
	for path in $(set +f; echo /sys/class/net/*); do
		[ -e "$path/device" ] || continue
		ip link set "${path##*/}" up
		[ -n "$card" ] || card=$(cat "$path/address")
	done
	[ -n "$card" ] || card=unknown
}

# udhcpc runs this script to apply a DHCP lease.
cat >/lease <<'END'
#!/bin/busybox sh
case $1 in
deconfig) ifconfig "$interface" 0.0.0.0 ;;
bound)
	ifconfig "$interface" "$ip" netmask "${subnet:-255.255.255.0}"
	[ -z "$router" ] || route add default gw "${router%% *}"
	;;
esac
END
chmod 755 /lease

has_card() {
	for path in $(set +f; echo /sys/class/net/*); do
		[ ! -e "$path/device" ] || return 0
	done
	return 1
}

# Warns if the installed system may have no network. The installer has the Ethernet drivers of the image.
warn_about_network() {
	driverless=$(for path in $(set +f; grep -ls '^0x0200' /sys/bus/pci/devices/*/class); do
		[ -e "${path%/*}/driver" ] || sed -n 's/^PCI_ID=//p' "${path%/*}/uevent"
	done | sort -u | joined)
	advice='Use a USB Ethernet adapter, or add the driver and its firmware to the image.'
	if [ -n "$driverless" ]; then
		say "The image has no working driver for the Ethernet controller with the PCI ID $driverless. $advice"
	elif ! has_card; then
		say "No Ethernet interface was found: it is disabled in the firmware, or the image has no driver for it. $advice"
	fi
}

# Prints this machine's MAC addresses and disk serial numbers, by which --wipe and --allow identify the machine.
hardware_ids() {
	(set +f; cat /sys/class/net/*/address)
	for each in $(own_disks); do serial_of "$each"; done
}
# Sets `named` to the entries of the server's --wipe that apply to this machine.
read_named() { named=$(request wipe --post-data "$(hardware_ids)"); }

# Tries DHCP on each connected interface until the server is reachable. The server recognizes the machine by its entry in
# the ARP table, so the boot interface goes first, and no interface answers for the address of another.
connect() {
	echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore
	for try in 1 2 3 4 5 6 7 8 9 10; do
		for path in $(set +f; grep -lx "$card" /sys/class/net/*/address | sed 's,/address$,,'; echo /sys/class/net/*); do
			[ -e "$path/device" ] && [ "$(cat "$path/carrier" 2>/dev/null)" = 1 ] || continue
			udhcpc -i "${path##*/}" -n -q -t 4 -T 2 -s /lease >/dev/null 2>&1 || continue
			read_named && return 0
		done
		sleep 2
	done
	return 1
}

# Sets `stick` to the partition that has the image.
find_stick() {
	stick=''
	for path in $(set +f; grep -l "^PARTNAME=$STICK\$" /sys/class/block/*/uevent); do
		path=${path%/uevent}
		stick=/dev/${path##*/}
	done
	[ -n "$stick" ]
}

# Lists the internal disks, excluding USB devices, empty card readers and virtual block devices.
own_disks() {
	for path in $(set +f; echo /sys/block/*); do
		[ -e "$path/device" ] || continue
		# Skip hidden NVMe multipath entries such as nvme0c0n1, which have no node in /dev.
		[ "$(cat "$path/hidden" 2>/dev/null)" != 1 ] || continue
		case $(readlink -f "$path") in */usb*) continue ;; esac
		case $path in */sr* | */fd* | *boot[0-9] | *rpmb) continue ;; esac
		# Include removable disks, because Linux before 6.10 marks disks on external SATA ports (some drive bays) as such.
		[ "$(cat "$path/size")" -gt 0 ] && [ "$(cat "$path/ro")" = 0 ] || continue
		! (set +f; grep -q "^PARTNAME=$STICK\$" "$path"/*/uevent 2>/dev/null) || continue
		echo "${path##*/}"
	done
}

# Waits until the list of disks is stable, because a disk that appears late may contain data.
wait_for_disks() {
	found='' quiet=0
	for try in $(seq 30); do
		last=$found
		found=$(own_disks)
		quiet=$((quiet + 1))
		[ -n "$found" ] && [ "$found" = "$last" ] || quiet=0
		[ "$quiet" -lt 5 ] || break
		sleep 1
	done
}

bytes_of() { echo $(($(cat "/sys/block/$1/size") * 512)); }
# Ranks a disk for installation, lowest first. An existing muster disk beats the fastest disk, because partitions are
# found by label and so a machine cannot have two installations.
rank_of() {
	if has_slots "$1"; then echo 0 && return; fi
	case $1 in nvme*) echo 1 ;; mmcblk*) echo 4 ;; *) echo $((2 + $(cat "/sys/block/$1/queue/rotational"))) ;; esac
}
# Prints a disk's serial number. SATA disks have only SCSI VPD page 0x80, with a 4-byte header and size 0 in sysfs.
serial_of() {
	for file in serial:1 device/serial:1 device/vpd_pg80:5; do
		serial=$(cat "/sys/block/$1/${file%:*}" 2>/dev/null | tail -c "+${file#*:}" | tr -cd '[:alnum:]_-')
		[ -z "$serial" ] || break
	done
	echo "$serial"
}
size_text() { [ "$1" -ge 1000000000 ] && echo "$(($1 / 1000000000)) GB" || echo "$(($1 / 1000000)) MB"; }
about() { echo "$1 ($(size_text "$(bytes_of "$1")")$(serial_of "$1" | sed 's/^./, &/'))"; }

hex_at() { dd if="/dev/$1" bs="$3" iflag=skip_bytes skip="$2" count=1 2>/dev/null | xxd -p -c "${4:-256}"; }
text_at() { dd if="/dev/$1" bs="$3" iflag=skip_bytes skip="$2" count=1 2>/dev/null | tr -cd '[:alnum:] ._-'; }
# put DISK BYTE [OPERAND...]: writes to the disk at an offset. Requires a block device, or dd would create a file.
put() {
	node=/dev/$1 seek=$2
	shift 2
	[ -b "$node" ] && dd of="$node" bs=$MIB oflag=seek_bytes seek="$seek" conv=notrunc,fsync "$@" 2>/dev/null
}

# Whether the MiB at an offset is all zeros. Unreadable data does not count as zeros.
is_zero() { dd if="/dev/$1" bs=$MIB iflag=skip_bytes skip="$2" count=1 2>/dev/null | cmp -s -n $MIB - /dev/zero; }
is_blank() { is_zero "$1" 0 && is_zero "$1" $(($(bytes_of "$1") - MIB)); }
make_blank() { put "$1" 0 if=/dev/zero count=1 && put "$1" $(($(bytes_of "$1") - MIB)) if=/dev/zero count=1; }
# Whether the disk has the same GPT disk GUID as the image.
is_installed() { [ "$(hex_at "$1" 568 16)" = "$image_id" ]; }
# The installer writes its mark as the EFI partition's volume ID, which GRUB can read, so that --wipe reinstalls only
# once. FAT32 stores the ID at byte 67 of the boot sector, and of its backup in sector 6.
is_marked() { [ "$(hex_at "$1" $((efi_at + 67)) 4)" = "$mark" ]; }
put_mark() {
	for sector in 0 6; do echo "$mark" | xxd -r -p | put "$1" $((efi_at + sector * 512 + 67)) || return 1; done
}

partitions_of() {
	for part in $(set +f; echo "/sys/block/$1/$1"*); do
		[ ! -e "$part/partition" ] || echo "${part##*/}"
	done
}
# Prints the file system or volume type of a partition or disk, or nothing if the type is unknown.
content_of() {
	if [ "$(hex_at "$1" 1080 2)" = 53ef ]; then echo ext4 $(text_at "$1" 1144 16) && return; fi
	if [ "$(hex_at "$1" 4096 4)" = fc4e2ba9 ]; then echo RAID && return; fi
	# Each entry is OFFSET:MAGIC:NAME.
	for known in 3:NTFS:NTFS 3:-FVE-FS-:BitLocker 3:EXFAT:exFAT 82:FAT32:FAT32 54:FAT:FAT 0:XFSB:xfs 0:LUKS:LUKS \
		0:bluestore:Ceph 536:LVM2:LVM 65600:_BHRfS_M:btrfs 4086:SWAPSPACE2:swap; do
		magic=${known#*:}
		magic=${magic%:*}
		if [ "$(text_at "$1" "${known%%:*}" ${#magic})" = "$magic" ]; then echo "${known##*:}" && return; fi
	done
}
has_slots() {
	for part in $(partitions_of "$1"); do
		[ "$(text_at "$part" 1144 16)" != COS_STATE ] || return 0
	done
	return 1
}
# Whether the disk has an EFI partition (GPT) or an active Windows partition (MBR). Otherwise NTFS means a data disk.
is_bootable() {
	hex_at "$1" 1024 16384 128 | grep -q ^28732ac11ff8d211ba4b00a0c93ec93b || hex_at "$1" 446 64 16 | grep -q ^80......07
}
joined() { sed '/^$/d' | sed '$!s/$/, /' | tr -d '\n'; }

# Describes every partition of a disk, for the details of the confirmation prompt.
describe() {
	parts=$(for part in $(partitions_of "$1"); do
		name=$(sed -n 's/^PARTNAME=//p' "/sys/block/$1/$part/uevent" | tr -cd '[:alnum:] ._-')
		echo $(size_text "$(bytes_of "$1/$part")") $name $(content_of "$part")
	done | joined)
	[ -n "$parts" ] || parts=$(content_of "$1")
	echo "${parts:-no partitions, but not zeros}"
}
# Summarises a disk's contents. "Windows" covers only NTFS, BitLocker and FAT, so a dual-boot system is listed too.
summary_of() {
	if has_slots "$1"; then echo 'A system of muster or Kairos' && return; fi
	contents=$(for part in $(partitions_of "$1"); do content_of "$part"; done | awk '!seen[$0]++')
	[ -n "$contents" ] || contents=$(content_of "$1")
	if echo "$contents" | grep -qxE 'NTFS|BitLocker' && is_bootable "$1"; then
		echo "$contents" | grep -qx BitLocker && windows='Windows with BitLocker' || windows=Windows
		contents=$(echo "$windows" && echo "$contents" | grep -vxE 'NTFS|BitLocker|FAT|FAT32')
	fi
	echo "${contents:-Unknown data}" | joined
}

# Whether --wipe lists this MAC address or disk serial number.
is_named() { [ -n "$1" ] && echo ",$named," | grep -qiF ",$1,"; }
is_machine_named() {
	for path in $(set +f; echo /sys/class/net/*); do
		is_named "$(cat "$path/address")" && return 0
	done
	return 1
}

# Sets `disk` to the target: the disk listed in --wipe, or else the fastest that is large enough (NVMe, SSD, HDD, MMC),
# preferring the smaller of two equals. On failure, `state` and `why` give the reason. --wipe with a MAC address applies
# to the disk that was `offered`, not to disks that appeared later. A yes applies only to the exact prompt stored in
# `agreed`. A no adds the disk to `declined`, and the next disk is offered.
offered='' agreed='' declined=''
choose() {
	disk='' named_disk='' copy='' used='' largest=0
	disks=$(for each in $(own_disks); do echo "$(rank_of "$each") $(bytes_of "$each") $each"; done | sort -n -k1,1 -k2,2)
	while read -r rank bytes each; do
		[ -n "$each" ] || continue
		! is_installed "$each" || copy=$each
		[ "$bytes" -le "$largest" ] || largest=$bytes
		is_blank "$each" || used="$used $each"
		[ "$bytes" -ge $((image_mib * MIB)) ] && [ "$(cat "/sys/block/$each/queue/logical_block_size")" = 512 ] || continue
		! is_named "$(serial_of "$each")" || named_disk=$each
		! is_among "$each" "$declined" || continue
		if [ -z "$disk" ] || [ "$offered" = "$each" ]; then disk=$each; fi
	done <<-END
		$disks
	END
	disk=${named_disk:-$disk}
	if [ -n "$copy" ]; then
		[ -n "$named_disk" ] || ! is_machine_named || named_disk=$copy
		disk=$copy
		[ "$named_disk" != "$copy" ] || is_marked "$copy" || return 0
		state=installed why="This system is on $(about "$copy") already. Let the firmware boot from it."
	elif [ -z "$disk" ] && [ -n "$declined" ]; then
		state=declined why='Nothing was written, because the answer was no.'
	elif [ "$largest" = 0 ]; then
		state=unfit
		why='No internal disk was found. In the firmware, change the storage mode from RAID or Intel RST to AHCI. USB disks are not supported.'
	elif [ -z "$disk" ]; then
		state=unfit why="No disk is large enough: the system needs $((image_mib * MIB / 1000000000 + 1)) GB with sectors of 512 bytes"
		why="$why, and the largest disk has $(size_text "$largest")."
	else
		[ -n "$used" ] && [ -z "$named_disk" ] && ! is_machine_named || return 0
		offer
		[ "$question" != "$agreed" ] || return 0
	fi
	return 1
}
is_among() { case " $2 " in *" $1 "*) ;; *) return 1 ;; esac; }

# Describes what installing on `disk` would erase. Sets `question` and `details`, and `why` for non-interactive use.
offer() {
	state=asks offered=$disk
	[ "$card" = unknown ] && option="--wipe $(serial_of "$disk")" || option="--wipe $card"
	lost='' stays='' details=''
	for each in $used; do
		what="$(summary_of "$each") on $(about "$each")"
		[ "$each" = "$disk" ] && lost=$what || stays="$stays${stays:+; }$what"
		details="$details $each has $(describe "$each")."
	done
	model=$(cat /sys/class/dmi/id/sys_vendor /sys/class/dmi/id/product_name 2>/dev/null | tr -c '[:alnum:]().,+_-' ' ')
	details="$(echo ${model:-This machine}):$details"
	if [ -n "$lost" ]; then
		question="$lost. Delete it?"
		why="Nothing was written. $lost${stays:+; $stays}. To delete what is on $disk and install there, use $option"
	else
		question="$stays stays. Install on $(about "$disk"), which is blank?"
		why="Nothing was written. $stays. To keep that and install on $(about "$disk"), use $option"
	fi
}

# take ANSWER: applies the answer to the pending prompt. Succeeds if a target disk has now been chosen.
take() {
	case $1 in
	yes) agreed=$question ;;
	no) declined="$declined $disk" ;;
	esac
	choose
}

# prompt TEXT: prints the first line typed at any console. Earlier keystrokes, meant for the firmware, are discarded.
prompt() {
	rm -f /tmp/typed
	readers=''
	for screen in $(screens); do
		(
			while read -r -s -n 1 -t 1 key; do :; done
			printf '%s ' "$1"
			read -r line && echo "$line" >"/tmp/$screen" && mv "/tmp/$screen" /tmp/typed
		) <"/dev/$screen" >"/dev/$screen" 2>/dev/null &
		readers="$readers $!"
	done
	until [ -e /tmp/typed ]; do sleep 1; done
	kill $readers 2>/dev/null
	say ''
	tr -d ' \r' </tmp/typed | tr A-Z a-z
}

# Prompts at the console after a USB boot. There is no timeout, because a reboot would return to the same prompt.
ask_at_screen() {
	while :; do
		say ''
		if [ "$state" != asks ]; then
			say "$why"
			prompt 'Remove the USB stick and restart the machine, or press Enter to rescan its disks.' >/dev/null
			declined='' offered=''
			choose && return
			continue
		fi
		say "$details"
		say "Nothing has been written. For a machine without a keyboard, make the stick with $option"
		say ''
		case $(prompt "$question [y/N]") in
		y | yes) take yes && return ;;
		n | no | '') take no && return ;;
		*) say 'Type y or n, and Enter. The keys are those of a US keyboard: on a German one, y is on the key Z.' ;;
		esac
	done
}

seconds() { cut -d . -f 1 /proc/uptime; }
# Prompts through the server after a network boot. The reply is yes, no, wait, or nobody (no terminal). The server may
# also be restarted with --wipe. Without confirmation, the machine boots its existing system.
ask_server() {
	# An installed machine gets here only because --wipe lists other machines. Reboot at once, as its cluster needs it.
	for each in $(own_disks); do
		has_slots "$each" || continue
		tell "$state" "$why"
		start_again
	done
	told='' known_then="$named $(own_disks)" end=$(($(seconds) + PATIENCE))
	while [ "$state" != declined ] && [ "$(seconds)" -lt "$end" ]; do
		answer=nobody
		[ "$state" != asks ] || answer=$(request "questions/$card/$boot" --post-data "$question")
		case $answer in
		yes | no)
			take "$answer" && return
			end=$(($(seconds) + PATIENCE))
			continue
			;;
		wait)
			if [ "$told" != "wait $question" ]; then
				tell waits "$details"
				say "$question Answer for $card where \`muster image serve\` runs."
			fi
			told="wait $question"
			;;
		nobody)
			[ "$told" = "$why" ] || tell "$state" "$why"
			told=$why
			;;
		*) told='' ;;
		esac
		sleep 3
		read_named
		[ "$known_then" != "$named $(own_disks)" ] || continue
		known_then="$named $(own_disks)"
		choose && return
	done
	case $state,$told in
	declined,*) tell declined "$why The machine boots its existing system." ;;
	*,wait*) tell unanswered 'Nothing was written, because nobody answered. The machine boots its existing system, and asks again at its next boot from the network.' ;;
	esac
	start_again
}

# Whether the server gives this machine the image. Tells the user what to do if not. There is no timeout, because a
# blank machine has no other system to boot.
shown_access=''
has_access() {
	access=$(request "access/$card/$boot" --post-data "$(hardware_ids)")
	[ "$access" != yes ] || return 0
	[ "$access" != "$shown_access" ] || return 1
	shown_access=$access
	allow="To install on $(about "$disk"), run \`muster image serve\` again with --allow $card"
	case $access in
	wait) tell waits "Ready to install on $(about "$disk"). Confirm $card where \`muster image serve\` runs." ;;
	no) tell declined "Nothing was written, because the answer was no. $allow" ;;
	nobody) tell asks "Nothing was written, because this machine is not confirmed. $allow" ;;
	esac
	return 1
}

# Sets `disk` to a disk that may be written, and asks the user if necessary. Reboots if there is nothing to install.
settle_disk() {
	! choose || return 0
	if [ "$state" = installed ] && boot_next; then
		tell installed "This system is on $(about "$disk") already, and boots now."
		start_again
	fi
	if [ -n "$server" ]; then ask_server; else ask_at_screen; fi
}

# fetch WHERE SIZE SHA256 PLACE: saves a chunk of the image as /piece, and verifies its checksum.
fetch() {
	for try in 1 2 3 4 5; do
		if [ -n "$server" ]; then
			timeout 300 wget -q -O /piece "$server/image/$image_id/$1/$2/$boot" 2>/dev/null
		else
			dd if="$stick" of=/piece bs=$MIB skip="$4" count="$2" 2>/dev/null
		fi
		[ "$(sha256sum </piece)" != "$3  -" ] || return 0
		sleep "$try"
	done
	return 1
}

if [ -n "$server" ]; then
	broken='The image does not arrive intact: is `muster image serve` still running, and its file unchanged?'
else
	broken='The image on the USB stick is damaged: make the stick again, or use another one.'
fi
fail() {
	make_blank "$disk" && set -- "$1 The disk counts as blank now."
	tell failed "$1 Trying again in a minute."
	sleep 60
	start_again
}

# write_all FILE: writes the chunks listed in FILE in order, and syncs each chunk.
write_all() {
	while read -r at size sum place; do
		if [ "$sum" = 0 ]; then
			put "$disk" $((at * MIB)) if=/dev/zero count="$size"
		else
			fetch "$at" "$size" "$sum" "$place" || fail "$broken"
			put "$disk" $((at * MIB)) if=/piece
		fi || fail "$(about "$disk") cannot be written."
		progress "$size"
	done <"$1"
}

# verify FILE: drops the page cache, and verifies the listed chunks by reading them from the disk.
verify() {
	echo 3 >/proc/sys/vm/drop_caches
	while read -r at size sum place; do
		if [ "$sum" != 0 ]; then
			is=$(dd if="/dev/$disk" bs=$MIB skip="$at" count="$size" 2>/dev/null | sha256sum)
			[ "$is" = "$sum  -" ] || fail "$(about "$disk") returns different data than was written to it."
		fi
		progress "$size"
	done <"$1"
}

# Each mebibyte counts once when it is written, and once when it is read.
done_mib=0 percent=0
progress() {
	done_mib=$((done_mib + $1))
	now=$((done_mib * 50 / image_mib))
	[ "$now" != "$percent" ] || return 0
	[ $((now / 10)) = $((percent / 10)) ] || say "$now %"
	percent=$now
	report writing "$percent"
}

say 'muster: looking for the disks of this machine...'
load_drivers
find_card
if [ -n "$server" ]; then
	until connect; do
		! has_card || say "No answer from $server: is the cable connected, and \`muster image serve\` running?"
		warn_about_network
		load_drivers
		find_card
	done
else
	until find_stick; do
		say 'Waiting for the USB stick that this machine booted from...'
		load_drivers
	done
fi
wait_for_disks
warn_about_network
[ -z "$server" ] || read_named
settle_disk
# The disks may change during the wait, so the choice is made again.
until [ -z "$server" ] || has_access; do
	sleep 3
	read_named
	settle_disk
done

tell writing "Installing on $(about "$disk")..."
is_blank "$disk" || make_blank "$disk" || fail "$(about "$disk") cannot be written."
write_all /pieces
verify /pieces
put_mark "$disk" || fail "$(about "$disk") cannot be written."
write_all /ends
verify /ends
is_installed "$disk" && is_marked "$disk" || fail "$(about "$disk") returns different data than was written to it."
boot_next
tell installed 'Installed. The machine boots from its disk now.'
start_again
