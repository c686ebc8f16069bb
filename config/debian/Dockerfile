# Builds the OS of `muster image build` as a container image, for users who prefer Docker. Run `npm run build`, and then
# run this in the repository:
#
#     docker build --pull --no-cache -f config/debian/Dockerfile -t registry.example.org/shop/os:v1 dist
#
# Without --pull and --no-cache, Docker reuses outdated packages from its cache. docs/dockerfile.md shows how to
# extend and install the image.
ARG BASE=debian:trixie-slim
FROM ${BASE}
# install.sh documents these arguments.
ARG KERNEL
ARG VIRTUAL
COPY muster_*.deb /tmp/
RUN if [ -e /etc/apt/sources.list.d/debian.sources ]; then \
      sed -i 's/^Components: main$/& non-free-firmware/' /etc/apt/sources.list.d/debian.sources; \
    fi \
 && apt-get update \
 && apt-get upgrade -y \
 && apt-get install -y --no-install-recommends "$(ls /tmp/muster_*_"$(dpkg --print-architecture)".deb | sort -V | tail -n 1)" \
 && rm /tmp/*.deb \
 && sh /usr/share/muster/debian/install.sh
