getent group muster >/dev/null || groupadd --system muster
mkdir -p /etc/muster /home /opt /root /srv
systemctl enable muster systemd-networkd systemd-resolved
# Only one service may set the clock. chrony's unit has two names, depending on the distribution.
for unit in chrony.service chronyd.service systemd-timesyncd.service; do
	if has_unit $unit; then break; fi
done
systemctl enable $unit
# Package maintenance timers are useless on a read-only system.
systemctl mask apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service
# A cluster member never sleeps.
systemctl mask sleep.target suspend.target hibernate.target hybrid-sleep.target suspend-then-hibernate.target
# smartctl is for manual use. The smartd daemon fails on disks without SMART, and cannot send mail.
disable_if_installed smartmontools.service
# containerd loads its own AppArmor profile. Debian's profiles are for desktops, and would be recompiled at each boot.
disable_if_installed apparmor.service
