#!/bin/sh
# Runs a command as root without CAP_SYS_ADMIN, on what looks like a systemd host. Start it in new mount, PID and
# network namespaces. DIRECTORY/requests records the calls of systemd's tools, and DIRECTORY/{etc,units} get the
# files that the command writes to /etc and /run/systemd/system.
#
#     demo-sandbox.sh DIRECTORY COMMAND…
set -eu
[ $$ = 1 ] || { echo 'this script needs its own namespaces' >&2 && exit 2; }
directory=$1
shift
mkdir "$directory/etc" "$directory/work" "$directory/units" "$directory/labs"
ip link set lo up
mount -t tmpfs tmpfs /run
mkdir -p /run/systemd/system
mount --bind "$directory/units" /run/systemd/system
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$directory/etc,workdir=$directory/work" /etc

: >/run/requests
mount --bind "$directory/requests" /run/requests
printf '#!/bin/sh\necho "${0##*/} $*" >>/run/requests\n' >/run/recorder
chmod +x /run/recorder
mount -t tmpfs tmpfs /usr/local/sbin
for name in systemctl systemd-run busctl loginctl timedatectl service reboot poweroff halt shutdown kexec; do
  if path=$(command -v $name); then mount --bind /run/recorder "$path"; fi
  ln -s /run/recorder /usr/local/sbin/$name
done

# The owners of other labs are invisible from this PID namespace, so the demo would take those labs for stale.
mount --bind "$directory/labs" /var/tmp
PATH=/usr/local/sbin:$PATH setpriv --bounding-set=-sys_admin,-sys_boot,-sys_time --inh-caps=-all "$@"
