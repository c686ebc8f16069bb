# `muster status` shows the first version in this file, and Debian's own is the same every month.
file=$(readlink -f /etc/os-release)
sed -i -e '/^IMAGE_VERSION=/d' "$file"
sed -i -e "1i IMAGE_VERSION=$(date -u +%Y.%m.%d-%H%M)" "$file"
