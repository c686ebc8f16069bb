# It starts only on an encrypted disk.
systemctl enable muster-disk
