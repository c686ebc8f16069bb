# By default, Debian adds AMD's microcode to the initrd only if the build computer has an AMD CPU. Intel's microcode is
# always added, and dracut adds both.
if [ -e /etc/default/amd64-microcode ] && ! grep -q '^AMD64UCODE_INITRAMFS=' /etc/default/amd64-microcode; then
	echo AMD64UCODE_INITRAMFS=early >>/etc/default/amd64-microcode
fi
