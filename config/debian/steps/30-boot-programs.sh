# GRUB is here only to be copied onto new disks. Its services would write to /boot, which is read-only.
systemctl mask grub-common.service grub-initrd-fallback.service grub2-common.service
# Every slot would carry these: GRUB for CDs and for Debian's installer, and the same programs without signatures.
rm -rf /usr/lib/grub/*/monolithic /usr/lib/grub/*-signed/gcd* /usr/lib/grub/*-signed/*-installer.* /usr/lib/shim/*.efi
