systemctl enable muster-cloud-config muster-screen ssh systemd-networkd-wait-online
# netplan starts a separate wpa_supplicant for each interface that needs one.
systemctl disable wpa_supplicant
# Store the cloud-config's SSH keys in /etc, which is reset at each boot, so that removing a key revokes it. cloud-init
# writes to the first listed file, and reads this setting only from sshd_config itself.
sed -i '/^#AuthorizedKeysFile/c AuthorizedKeysFile /etc/authorized-keys/%u .ssh/authorized_keys' /etc/ssh/sshd_config
grep -q '^AuthorizedKeysFile /etc/authorized-keys' /etc/ssh/sshd_config
# Provide the group `admin` with sudo rights, because Kairos examples use it.
groupadd --force --system admin
echo '%admin ALL=(ALL) NOPASSWD:ALL' >/etc/sudoers.d/admin
chmod 440 /etc/sudoers.d/admin
