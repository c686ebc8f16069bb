# Adds muster and k3s to a Kairos image. Run `npm run build -- --tools`, and then run this in the repository:
#
#     sudo docker build -f config/kairos/Dockerfile -t registry.example.org/shop/os:v1 \
#       --build-arg BASE=quay.io/kairos/… \
#       --build-arg K3S=https://github.com/k3s-io/k3s/releases/download/v1.33.10%2Bk3s1/k3s dist
#
# BASE is any of the *core* images listed on kairos.io. A *standard* image includes the Kairos provider, which would act
# on the same cloud-config. See cloud-config.yaml for the configuration that each machine needs.
ARG BASE
FROM ${BASE}
ARG K3S
# Debian 12's Docker does not know `ADD --chmod` by default.
ADD ${K3S} /usr/bin/k3s
# Install into /usr, because the machine's persistent partition is mounted over /usr/local.
COPY muster-*-linux-*.tar.gz /tmp/
RUN arch=$(uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/') \
 && tar -xzf "$(ls /tmp/muster-*-linux-"$arch".tar.gz | sort -V | tail -n 1)" -C /usr --strip-components=1 \
 && rm /tmp/muster-* \
 && chmod 755 /usr/bin/k3s \
 && { [ -e /usr/lib/muster/carried/tools/restic ] \
      || { echo 'The tarball lacks glibc, restic and other tools. Run "npm run build -- --tools".' >&2; exit 1; }; } \
 && muster version
# With systemd, Kairos does not start its agent in recovery mode. Start muster directly, so that it reports its status.
RUN mkdir -p /system/oem && printf '%s\n' 'stages:' '  boot:' \
 "    - if: '[ -e /run/cos/recovery_mode ]'" '      only_service_manager: systemd' \
 '      commands: [systemctl start --no-block muster]' >/system/oem/91_muster.yaml
