systemctl enable muster-cloud-config muster-screen systemd-networkd-wait-online
if has_unit ssh.service; then systemctl enable ssh; else systemctl enable sshd; fi
# netplan starts a separate wpa_supplicant for each interface that needs one.
disable_if_installed wpa_supplicant.service
# Store the cloud-config's SSH keys in /etc, which is reset at each boot, so that removing a key revokes it. cloud-init
# writes to the first listed file, and reads this setting only from sshd_config itself.
sed -i -e '1i AuthorizedKeysFile /etc/authorized-keys/%u .ssh/authorized_keys' -e '/^AuthorizedKeysFile/d' /etc/ssh/sshd_config
# Provide the group `admin` with sudo rights, because Kairos examples use it.
groupadd --force --system admin
mkdir -p /etc/sudoers.d
echo '%admin ALL=(ALL) NOPASSWD:ALL' >/etc/sudoers.d/admin
chmod 440 /etc/sudoers.d/admin
