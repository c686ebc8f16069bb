# Add the build time as the first version in os-release, for `muster status`. Debian's version does not identify a
# build.
file=$(readlink -f /etc/os-release)
sed -i -e '/^IMAGE_VERSION=/d' "$file"
sed -i -e "1i IMAGE_VERSION=$(date -u +%Y.%m.%d-%H%M)" "$file"
