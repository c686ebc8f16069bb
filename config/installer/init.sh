#!/bin/busybox sh
# A machine that installs itself: this is the only program of a small Linux that `muster image stick` or `muster image
# serve` starts there. It copies the disk image onto the machine's disk and reboots.
#
# A disk is blank where its first and its last mebibyte are zeros. The image's first mebibyte, with the partition table,
# is written last: until then the disk counts as blank, so an installation that the power cut ended begins again.
# Nothing else is written unasked. Where there is something on any disk, a person names the machine.
/bin/busybox mkdir -p /proc /sys /dev /tmp
/bin/busybox --install -s /bin
export PATH=/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
set -f

MIB=1048576
# Of the partition that holds the image on a stick.
STICK=muster-image
# The image's size in MiB, and the ID in its partition table. It comes with the initrd, as /boot-entry, /pieces and /ends do.
# Pieces are lines of "where, how much, SHA-256 or 0 for zeros, where on the stick", all in MiB.
. /image
server='' named='' booted_by=''
for word in $(cat /proc/cmdline); do
	case $word in
	muster.server=*) server=${word#*=} ;;
	muster.wipe=*) named=${word#*=} ;;
	muster.card=*) booted_by=${word#*=} ;;
	esac
done

# On every screen that the kernel writes to.
say() {
	for screen in $(cat /sys/class/tty/console/active); do echo "$*" >"/dev/$screen"; done 2>/dev/null
}

# report STATE TEXT: tells the computer that serves. It may be gone: the machine goes on without.
report() {
	[ -n "$server" ] || return 0
	timeout 10 wget -q -O /dev/null --post-data "$2" "$server/machines/$card/$1" 2>/dev/null
}

# tell STATE TEXT: on both.
tell() {
	say "$2"
	report "$1" "$2"
}

# Has firmware with UEFI boot the new disk next, and later where nothing else boots. Others have no such list.
boot_next() {
	variables=/sys/firmware/efi/efivars
	[ -d /sys/firmware/efi ] || return 1
	modprobe efivarfs 2>/dev/null
	mount -t efivarfs efivarfs $variables 2>/dev/null
	# An entry has four hexadecimal digits, and lists have its number with the last byte first: UM.
	of=8be4df61-93ca-11d2-aa0d-00e098032b8c
	cat /boot-entry >"$variables/Boot4D55-$of" || return 1
	if ! grep -q UM "$variables/BootOrder-$of"; then
		{ cat "$variables/BootOrder-$of" || printf '\7\0\0\0'; printf UM; } >/tmp/order
		cat /tmp/order >"$variables/BootOrder-$of"
	fi
	printf '\7\0\0\0UM' >"$variables/BootNext-$of"
} 2>/dev/null

start_again() {
	sync
	reboot -f
	sleep 60
}

# Drivers for what the machine has. Some of them find more devices, such as the disks of a controller. Those may come when
# this is over: so their own drivers are there before them.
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

# The card that the firmware booted from, or else the first one with a cable: people know a machine by its address.
find_card() {
	card=$(echo "$booted_by" | tr A-F a-f)
	for path in $(set +f; echo /sys/class/net/*); do
		[ -e "$path/device" ] || continue
		ip link set "${path##*/}" up
		[ -n "$card" ] || card=$(cat "$path/address")
	done
	[ -n "$card" ] || card=unknown
}

# What udhcpc calls with what it was given.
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

# An address by DHCP, on whichever card leads to the server.
connect() {
	for try in 1 2 3 4 5 6 7 8 9 10; do
		for path in $(set +f; echo /sys/class/net/*); do
			[ -e "$path/device" ] && [ "$(cat "$path/carrier" 2>/dev/null)" = 1 ] || continue
			udhcpc -i "${path##*/}" -n -q -t 4 -T 2 -s /lease >/dev/null 2>&1 || continue
			timeout 10 wget -q -O /dev/null "$server/wipe" 2>/dev/null && return 0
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

# The machine's own disks: no sticks, no card readers, nothing that a kernel makes up.
own_disks() {
	for path in $(set +f; echo /sys/block/*); do
		[ -e "$path/device" ] || continue
		# Of an NVMe drive that may have several controllers Linux also lists each path, as nvme0c0n1, without a node in /dev.
		[ "$(cat "$path/hidden" 2>/dev/null)" != 1 ] || continue
		case $(readlink -f "$path") in */usb*) continue ;; esac
		case $path in */sr* | */fd* | *boot[0-9] | *rpmb) continue ;; esac
		# Linux before 6.10 calls a disk removable whose SATA port is marked as external, as those of some bays are.
		[ "$(cat "$path/size")" -gt 0 ] && [ "$(cat "$path/ro")" = 0 ] || continue
		! (set +f; grep -q "^PARTNAME=$STICK\$" "$path"/*/uevent 2>/dev/null) || continue
		echo "${path##*/}"
	done
}

# Some disks come seconds after the others, and what is on them counts, too.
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
kind_of() {
	case $1 in nvme*) echo 1 ;; mmcblk*) echo 4 ;; *) echo $((2 + $(cat "/sys/block/$1/queue/rotational"))) ;; esac
}
serial_of() {
	for file in serial device/serial device/vpd_pg80; do
		[ ! -s "/sys/block/$1/$file" ] || { tr -cd '[:alnum:]_-' <"/sys/block/$1/$file" && return; }
	done
}
about() { echo "$1 ($(($(bytes_of "$1") / 1000000000)) GB$(serial_of "$1" | sed 's/^\(..*\)$/, serial number \1/'))"; }

# Whether a mebibyte is zeros: one that cannot be read is not.
is_zero() { dd if="/dev/$1" bs=$MIB iflag=skip_bytes skip="$2" count=1 2>/dev/null | cmp -s -n $MIB - /dev/zero; }
is_blank() { is_zero "$1" 0 && is_zero "$1" $(($(bytes_of "$1") - MIB)); }
make_blank() {
	for at in 0 $(($(bytes_of "$1") - MIB)); do
		dd if=/dev/zero of="/dev/$1" bs=$MIB oflag=seek_bytes seek="$at" count=1 conv=notrunc,fsync 2>/dev/null
	done
}
# The ID in the partition table, which a copy has from its image.
is_installed() { [ "$(dd if="/dev/$1" bs=1 skip=568 count=16 2>/dev/null | xxd -p)" = "$image_id" ]; }

text_at() { dd if="/dev/$1" bs=1 skip="$2" count="$3" 2>/dev/null | tr -cd '[:alnum:] ._-'; }
# What a person knows a partition or a disk by.
content_of() {
	if [ "$(dd if="/dev/$1" bs=1 skip=1080 count=2 2>/dev/null | xxd -p)" = 53ef ]; then
		echo "ext4 $(text_at "$1" 1144 16)"
		return
	fi
	for known in 3:NTFS 3:EXFAT 82:FAT32 54:FAT 0:XFSB 0:LUKS 536:LVM2 65600:_BHRfS_M 4086:SWAPSPACE2; do
		magic=${known#*:}
		[ "$(text_at "$1" "${known%:*}" ${#magic})" != "$magic" ] || break
		magic=
	done
	case $magic in
	'') ;;
	XFSB) echo xfs ;;
	LVM2) echo LVM ;;
	_BHRfS_M) echo btrfs ;;
	SWAPSPACE2) echo swap ;;
	*) echo "$magic" ;;
	esac
}
describe() {
	parts=
	for part in $(set +f; echo "/sys/block/$1/$1"*); do
		[ -e "$part/partition" ] || continue
		name=$(sed -n 's/^PARTNAME=//p' "$part/uevent" | tr -cd '[:alnum:] ._-')
		parts="$parts${parts:+, }$(echo $name $(content_of "${part##*/}"))"
	done
	[ -n "$parts" ] || parts=$(content_of "$1")
	echo "${parts:-something unknown}"
}

# Whether a person named this word: the address of a card, or the serial number of a disk.
is_named() { [ -n "$1" ] && echo ",$named," | grep -qiF ",$1,"; }
is_machine_named() {
	for path in $(set +f; echo /sys/class/net/*); do
		is_named "$(cat "$path/address")" && return 0
	done
	return 1
}

# Sets `disk` to the one that gets the system: the one that a person named, or else the fastest that is large enough (NVMe,
# other SSDs, turning disks, cards), and of two alike the smaller. Otherwise `why` says what is in the way.
# Who names the machine has read of the disk that was `offered`, and of none that came later.
offered=''
choose() {
	disk='' named_disk='' why='' others='' largest=0
	disks=$(for each in $(own_disks); do echo "$(kind_of "$each") $(bytes_of "$each") $each"; done | sort -n -k1,1 -k2,2)
	while read -r kind bytes each; do
		[ -n "$each" ] || continue
		if is_installed "$each"; then
			why="This system is on $(about "$each") already. Let the firmware boot from it."
			state=installed
			return 1
		fi
		[ "$bytes" -le "$largest" ] || largest=$bytes
		is_blank "$each" || others="$others${others:+; }$(about "$each"): $(describe "$each")"
		[ "$bytes" -ge $((image_mib * MIB)) ] && [ "$(cat "/sys/block/$each/queue/logical_block_size")" = 512 ] || continue
		if is_named "$(serial_of "$each")"; then disk=$each named_disk=$each; fi
		if [ -z "$disk" ] || [ "$named_disk,$offered" = ",$each" ]; then disk=$each; fi
	done <<-END
		$disks
	END
	if [ -z "$disk" ]; then
		state=unfit
		why="No disk is large enough: the system needs $((image_mib / 1000 + 1)) GB with sectors of 512 bytes"
		[ "$largest" = 0 ] && why="$why, and there is no disk." || why="$why, and the largest disk has $((largest / 1000000000))."
		return 1
	fi
	[ -n "$others" ] && [ "$named_disk" != "$disk" ] && ! is_machine_named || return 0
	state=asks offered=$disk
	[ "$card" = unknown ] && name=$(serial_of "$disk") || name=$card
	why="Nothing was written, because there is something on $others. To install on $(about "$disk") and delete what is there, use --wipe $name"
	return 1
}

has_slots() { for each in $(own_disks); do describe "$each"; done | grep -q 'ext4 COS_STATE'; }

# Waits for a person, who may name the machine meanwhile. Beside a server it then boots what it has.
wait_for_person() {
	tell "$state" "$why"
	# GRUB sent it here only because other machines are named, and its cluster is waiting for it.
	if [ -n "$server" ] && has_slots; then start_again; fi
	for try in $(seq 60); do
		[ -n "$server" ] || say 'Remove the stick to boot what is already on the disks.'
		sleep 5
		[ -n "$server" ] || { sleep 3600; continue; }
		named=$(timeout 10 wget -q -O - "$server/wipe" 2>/dev/null)
		choose && return 0
	done
	start_again
}

# fetch WHERE SIZE SHA256 PLACE: a piece of the image, as /piece, and only if it is right.
fetch() {
	for try in 1 2 3 4 5; do
		if [ -n "$server" ]; then
			timeout 300 wget -q -O /piece "$server/image/$image_id/$1/$2" 2>/dev/null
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
	broken='The image on the stick is damaged: make the stick again, or use another one.'
fi
fail() {
	make_blank "$disk"
	tell failed "$1 The disk counts as blank now. Trying again in a minute."
	sleep 60
	start_again
}

# write_all FILE: writes its pieces, one after the other, each to the end.
write_all() {
	while read -r at size sum place; do
		if [ "$sum" = 0 ]; then
			dd if=/dev/zero of="/dev/$disk" bs=$MIB seek="$at" count="$size" conv=notrunc,fsync 2>/dev/null
		else
			fetch "$at" "$size" "$sum" "$place" || fail "$broken"
			dd if=/piece of="/dev/$disk" bs=$MIB seek="$at" conv=notrunc,fsync 2>/dev/null
		fi || fail "$(about "$disk") cannot be written."
		progress "$size"
	done <"$1"
}

# verify FILE: reads them back from the disk itself.
verify() {
	echo 3 >/proc/sys/vm/drop_caches
	while read -r at size sum place; do
		if [ "$sum" != 0 ]; then
			is=$(dd if="/dev/$disk" bs=$MIB skip="$at" count="$size" 2>/dev/null | sha256sum)
			[ "$is" = "$sum  -" ] || fail "$(about "$disk") does not keep what is written to it."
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

say 'muster: looking for the disks of this machine…'
load_drivers
find_card
if [ -n "$server" ]; then
	has_card || say 'The system has no driver for the network card of this machine: install it from a stick.'
	until connect; do say "No answer from $server: is the cable in, and \`muster image serve\` running?"; done
	named=$(timeout 10 wget -q -O - "$server/wipe" 2>/dev/null)
else
	until find_stick; do
		say 'Waiting for the stick that this machine booted from…'
		load_drivers
	done
fi
wait_for_disks
if ! choose; then
	if [ "$state" = installed ] && boot_next; then
		tell installed "This system is on $(about "$each") already, and boots now."
		start_again
	fi
	wait_for_person
fi

# Without the node dd would make a plain file, and the check would read that.
if [ ! -b "/dev/$disk" ]; then
	tell failed "Nothing was written: this system has no device for $(about "$disk"). Trying again in a minute."
	sleep 60
	start_again
fi
tell writing "Installing on $(about "$disk")…"
is_blank "$disk" || make_blank "$disk"
write_all /pieces
verify /pieces
write_all /ends
verify /ends
boot_next
tell installed 'Installed. The machine boots from its disk now.'
start_again
