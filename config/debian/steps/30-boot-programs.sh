# GRUB is here only to be copied onto new disks. Its services would write to /boot, which is read-only.
systemctl mask grub-common.service grub-initrd-fallback.service grub2-common.service
# Save space in every slot by removing GRUB for CDs, GRUB for Debian's installer, and the unsigned binaries.
rm -rf /usr/lib/grub/*/monolithic /usr/lib/grub/*-signed/gcd* /usr/lib/grub/*-signed/*-installer.* /usr/lib/shim/*.efi
