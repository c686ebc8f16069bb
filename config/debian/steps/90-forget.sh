# All machines boot this system: nothing may stay that names one of them, or the computer that builds.
rm -f /etc/ssh/ssh_host_* /var/lib/dbus/machine-id /var/lib/systemd/random-seed /var/lib/systemd/credential.secret
# systemd-resolved has kept a copy of its name servers.
rm -f /etc/.resolv.conf.systemd-resolved.bak
: >/etc/machine-id
# The initrd must not look for that computer's swap partition.
echo RESUME=none >/etc/initramfs-tools/conf.d/resume
