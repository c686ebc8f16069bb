# iscsid starts when Longhorn first calls iscsiadm, and needs the iscsi_tcp module to be loaded.
mkdir -p /etc/modules-load.d
echo iscsi_tcp >/etc/modules-load.d/iscsi.conf
if has_unit iscsid.socket; then systemctl enable iscsi-name iscsid.socket; fi
# Longhorn reports each machine on which the module for encrypted volumes is not loaded.
echo dm_crypt >/etc/modules-load.d/dm-crypt.conf
# Only NFSv3 needs rpcbind, which starts on demand at mount time. Until then, port 111 stays closed.
disable_if_installed rpcbind.service rpcbind.socket
# No machine boots from iSCSI, and the hook would copy the initiator's name into the initrd.
rm -f /usr/share/initramfs-tools/hooks/iscsi /usr/share/initramfs-tools/scripts/local-*/iscsi
