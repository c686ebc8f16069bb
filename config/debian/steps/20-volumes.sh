# iscsid starts when Longhorn first calls iscsiadm, which needs the module to be there.
rm -f /etc/iscsi/initiatorname.iscsi
echo iscsi_tcp >/etc/modules-load.d/iscsi.conf
systemctl enable iscsi-name iscsid.socket
# Longhorn reports each machine on which the module for encrypted volumes is not loaded.
echo dm_crypt >/etc/modules-load.d/dm-crypt.conf
# Only NFS 3 needs the port mapper, and mounting starts it then. Until then port 111 stays shut.
systemctl disable rpcbind.service rpcbind.socket
# No machine boots from iSCSI, and the hook would copy the initiator's name into the initrd.
rm -f /usr/share/initramfs-tools/hooks/iscsi /usr/share/initramfs-tools/scripts/local-*/iscsi
