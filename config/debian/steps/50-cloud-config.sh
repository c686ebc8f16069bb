systemctl enable muster-cloud-config muster-screen ssh systemd-networkd-wait-online
# netplan starts one wpa_supplicant for each card that needs it.
systemctl disable wpa_supplicant
# The keys of the cloud-config go below /etc, which is new at each boot: one that is taken out there stops working. cloud-init
# writes to the first of these files, and looks for this line only in sshd_config itself.
sed -i '/^#AuthorizedKeysFile/c AuthorizedKeysFile /etc/authorized-keys/%u .ssh/authorized_keys' /etc/ssh/sshd_config
grep -q '^AuthorizedKeysFile /etc/authorized-keys' /etc/ssh/sshd_config
# As in Kairos, whose examples give people this group.
groupadd --force --system admin
echo '%admin ALL=(ALL) NOPASSWD:ALL' >/etc/sudoers.d/admin
chmod 440 /etc/sudoers.d/admin
