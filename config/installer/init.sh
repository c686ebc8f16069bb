#!/bin/busybox sh
# A machine that installs itself: this is the only program of a small Linux that `muster image stick` or `muster image
# serve` starts there. It copies the disk image onto the machine's disk and reboots.
#
# A disk is blank where its first and its last mebibyte are zeros. The image's first mebibyte, with the partition table,
# is written last: until then the disk counts as blank, so an installation that the power cut ended begins again.
# Nothing else is written unasked. Where there is something on any disk, a person says yes, or names the machine.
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
# How long a machine that booted from the network waits for a person, in seconds. It may be somebody's desktop.
PATIENCE=300
# The image's size in MiB, the ID in its partition table, the byte at which its EFI partition begins, and the mark of this
# stick or this run of the server. It comes with the initrd, as /boot-entry, /pieces and /ends do.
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

# All that the kernel writes to: the monitor, and a serial line.
screens() { cat /sys/class/tty/console/active; }
say() {
	for screen in $(screens); do echo "$*" >"/dev/$screen"; done 2>/dev/null
}

# request PATH [OPTION...]: prints what the computer that serves answers. It may be gone: the machine goes on without.
request() {
	[ -n "$server" ] || return 0
	url=$server/$1
	shift
	timeout 10 wget -q -O - "$@" "$url" 2>/dev/null
}
# report STATE TEXT
report() { request "machines/$card/$1" --post-data "$2" >/dev/null; }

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
			named=$(request wipe) && return 0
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
		# Removable disks count: Linux before 6.10 calls a disk so whose SATA port is marked as external, as those of some bays are.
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
# The lowest is taken first. A disk with muster's system comes before the fastest: partitions are found by their labels,
# so a machine cannot have two.
rank_of() {
	if has_slots "$1"; then echo 0 && return; fi
	case $1 in nvme*) echo 1 ;; mmcblk*) echo 4 ;; *) echo $((2 + $(cat "/sys/block/$1/queue/rotational"))) ;; esac
}
# A SATA disk has only the page of SCSI, which begins with four bytes of its own, and whose size in sysfs is 0.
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
# put DISK BYTE [OPERAND...]: writes what it is given. Without the node dd would make a plain file, and the check would read that.
put() {
	node=/dev/$1 seek=$2
	shift 2
	[ -b "$node" ] && dd of="$node" bs=$MIB oflag=seek_bytes seek="$seek" conv=notrunc,fsync "$@" 2>/dev/null
}

# Whether a mebibyte is zeros: one that cannot be read is not.
is_zero() { dd if="/dev/$1" bs=$MIB iflag=skip_bytes skip="$2" count=1 2>/dev/null | cmp -s -n $MIB - /dev/zero; }
is_blank() { is_zero "$1" 0 && is_zero "$1" $(($(bytes_of "$1") - MIB)); }
make_blank() { put "$1" 0 if=/dev/zero count=1 && put "$1" $(($(bytes_of "$1") - MIB)) if=/dev/zero count=1; }
# The ID in the partition table, which a copy has from its image.
is_installed() { [ "$(hex_at "$1" 568 16)" = "$image_id" ]; }
# A copy gets the mark as the volume ID of its EFI partition, where GRUB can see it, too. So --wipe installs a machine once,
# and not at each boot. FAT32 has that ID at byte 67 of its first sector, and of the copy in its seventh.
is_marked() { [ "$(hex_at "$1" $((efi_at + 67)) 4)" = "$mark" ]; }
put_mark() {
	for sector in 0 6; do echo "$mark" | xxd -r -p | put "$1" $((efi_at + sector * 512 + 67)) || return 1; done
}

partitions_of() {
	for part in $(set +f; echo "/sys/block/$1/$1"*); do
		[ ! -e "$part/partition" ] || echo "${part##*/}"
	done
}
# What a person knows a partition or a disk by; nothing if it is unknown.
content_of() {
	if [ "$(hex_at "$1" 1080 2)" = 53ef ]; then echo ext4 $(text_at "$1" 1144 16) && return; fi
	if [ "$(hex_at "$1" 4096 4)" = fc4e2ba9 ]; then echo RAID && return; fi
	# Where, what stands there, and its name.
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
# Whether GPT has an EFI partition, or MBR an active one of Windows' type. NTFS without either is somebody's data.
is_bootable() {
	hex_at "$1" 1024 16384 128 | grep -q ^28732ac11ff8d211ba4b00a0c93ec93b || hex_at "$1" 446 64 16 | grep -q ^80......07
}
joined() { sed '/^$/d' | sed '$!s/$/, /' | tr -d '\n'; }

# All that is on a disk, for those who want to be sure.
describe() {
	parts=$(for part in $(partitions_of "$1"); do
		name=$(sed -n 's/^PARTNAME=//p' "/sys/block/$1/$part/uevent" | tr -cd '[:alnum:] ._-')
		echo $(size_text "$(bytes_of "$1/$part")") $name $(content_of "$part")
	done | joined)
	[ -n "$parts" ] || parts=$(content_of "$1")
	echo "${parts:-no partitions, but not zeros}"
}
# The same in a few words. Windows stands only for its own partitions, so a second system is named beside it.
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

# Whether a person named this word: the address of a card, or the serial number of a disk.
is_named() { [ -n "$1" ] && echo ",$named," | grep -qiF ",$1,"; }
is_machine_named() {
	for path in $(set +f; echo /sys/class/net/*); do
		is_named "$(cat "$path/address")" && return 0
	done
	return 1
}

# Sets `disk` to the one that gets the system: the one that a person named, or else the fastest that is large enough (NVMe,
# other SSDs, turning disks, cards), and of two alike the smaller. Otherwise `state` and `why` say what is in the way.
# Who names the machine has read of the disk that was `offered`, and of none that came later. Who says yes has `agreed` to
# one question, word for word. After a no that disk is `declined`, and the next one is offered.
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
	elif [ -z "$disk" ]; then
		state=unfit why="No disk is large enough: the system needs $((image_mib * MIB / 1000000000 + 1)) GB with sectors of 512 bytes"
		[ "$largest" = 0 ] && why="$why, and there is no disk." || why="$why, and the largest disk has $(size_text "$largest")."
	else
		[ -n "$used" ] && [ -z "$named_disk" ] && ! is_machine_named || return 0
		offer
		[ "$question" != "$agreed" ] || return 0
	fi
	return 1
}
is_among() { case " $2 " in *" $1 "*) ;; *) return 1 ;; esac; }

# Puts into words what installing on `disk` would cost: as a `question` with its `details`, and as `why` where nobody is asked.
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

# take ANSWER: to the question that is open. Succeeds if there is a disk to install on now.
take() {
	case $1 in
	yes) agreed=$question ;;
	no) declined="$declined $disk" ;;
	esac
	choose
}

# prompt TEXT: prints the first line that is typed at any screen. Keys from before, for the firmware's menu, are no answer.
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

# From a stick. It waits for ever: the next boot would only lead here again.
ask_at_screen() {
	while :; do
		say ''
		if [ "$state" != asks ]; then
			say "$why"
			prompt 'Take the stick out and restart the machine, or press Enter to look at its disks again.' >/dev/null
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
# From the network. The server answers yes, no, wait, or nobody if it has no terminal. It may also be started again, with
# --wipe. Without a yes the machine boots what it has.
ask_server() {
	# GRUB sent it here only because other machines are named, and its cluster is waiting for it.
	for each in $(own_disks); do
		has_slots "$each" || continue
		tell "$state" "$why"
		start_again
	done
	boot=$(cat /proc/sys/kernel/random/boot_id) told='' known_then="$named $(own_disks)" end=$(($(seconds) + PATIENCE))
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
		named=$(request wipe)
		[ "$known_then" != "$named $(own_disks)" ] || continue
		known_then="$named $(own_disks)"
		choose && return
	done
	case $state,$told in
	declined,*) tell declined "$why The machine boots what it has." ;;
	*,wait*) tell unanswered 'Nothing was written, because nobody answered. The machine boots what it has, and asks again at its next boot from the network.' ;;
	esac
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
	make_blank "$disk" && set -- "$1 The disk counts as blank now."
	tell failed "$1 Trying again in a minute."
	sleep 60
	start_again
}

# write_all FILE: writes its pieces, one after the other, each to the end.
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

say 'muster: looking for the disks of this machine...'
load_drivers
find_card
if [ -n "$server" ]; then
	has_card || say 'The system has no driver for the network card of this machine: install it from a stick.'
	until connect; do say "No answer from $server: is the cable in, and \`muster image serve\` running?"; done
else
	until find_stick; do
		say 'Waiting for the stick that this machine booted from...'
		load_drivers
	done
fi
wait_for_disks
if ! choose; then
	if [ "$state" = installed ] && boot_next; then
		tell installed "This system is on $(about "$disk") already, and boots now."
		start_again
	fi
	if [ -n "$server" ]; then ask_server; else ask_at_screen; fi
fi

tell writing "Installing on $(about "$disk")..."
is_blank "$disk" || make_blank "$disk" || fail "$(about "$disk") cannot be written."
write_all /pieces
verify /pieces
put_mark "$disk" || fail "$(about "$disk") cannot be written."
write_all /ends
verify /ends
is_installed "$disk" && is_marked "$disk" || fail "$(about "$disk") does not keep what is written to it."
boot_next
tell installed 'Installed. The machine boots from its disk now.'
start_again
