# All machines share this image, so remove everything that identifies a single machine or the build host.
rm -f /etc/ssh/ssh_host_* /var/lib/dbus/machine-id /var/lib/systemd/random-seed /var/lib/systemd/credential.secret
# systemd-resolved saved a backup of the build host's resolv.conf.
rm -f /etc/.resolv.conf.systemd-resolved.bak
: >/etc/machine-id
# The initrd must not look for the build host's swap partition.
echo RESUME=none >/etc/initramfs-tools/conf.d/resume
