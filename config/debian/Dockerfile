# The system of `muster image build` as a container image, for those who build theirs with Docker. `npm run build`, then
# in this repository:
#
#     docker build --pull --no-cache -f config/debian/Dockerfile -t registry.example.org/shop/os:v1 dist
#
# Without those two options Docker takes last month's packages from its cache. `muster image make` turns the image into a
# disk for the first day. Later versions come with `muster upgrade`.
#
# Your own image begins with `FROM registry.example.org/shop/os:v1`. Programs go below /usr, as in
# `ADD --chmod=755 https://… /usr/bin/k3s`: /usr/local is the machine's own partition.
ARG BASE=debian:trixie-slim
FROM ${BASE}
# install.sh says what these do.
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
