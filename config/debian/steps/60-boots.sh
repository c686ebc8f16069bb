# GRUB counts the boots of a system that has this file, and muster-boot.service clears the count.
echo 'config/grub.cfg of muster counts the boots of this system.' >/boot/counted
systemctl enable muster-boot
