getent group muster >/dev/null || groupadd --system muster
mkdir -p /etc/muster
systemctl enable muster systemd-networkd systemd-resolved systemd-timesyncd
# What keeps packages up to date has nothing to do on a system that nobody can change.
systemctl mask apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service
# smartctl is there for people. Its daemon fails on disks that have no SMART, and has nobody to write to.
systemctl disable smartmontools
# containerd loads its profile itself. Debian's are for desktops, and would be compiled anew at each boot.
systemctl disable apparmor
