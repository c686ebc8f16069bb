# One image for every node of a cluster: no role, no name and no address is in it.
#
#     docker build --tag muster .
#
# lab/compose.yaml makes a cluster of it with etcd. compose.yaml takes the stage `compose`, which also runs pods.
#
# It runs as root, with no more than it is given: without NET_ADMIN nobody makes a WireGuard interface, and ip(8)
# lets go of that capability under any other user. What needs no mesh needs no root either:
# `docker run --user nobody muster token new …`.

FROM node:24-bookworm-slim AS build
WORKDIR /muster
COPY package.json package-lock.json .npmrc ./
COPY scripts/setup.mjs scripts/
RUN npm ci --no-json
COPY . .
RUN npm run bundle && cp --dereference node_modules/.bin/node dist/

FROM debian:bookworm-slim AS base
# flock is in the base image; etcd is needed by the servers, wireguard-go where the kernel has no WireGuard.
RUN apt-get update \
 && apt-get install -y --no-install-recommends etcd-server iproute2 wireguard-go wireguard-tools \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* \
 && ln -s ../lib/muster.mjs /usr/local/bin/muster
# The Node that package-lock.json pins.
COPY --from=build /muster/dist/node /usr/local/bin/
COPY --from=build /muster/dist/*.mjs /muster/dist/*.cjs /muster/dist/*.cache /usr/local/lib/

FROM base AS compose
RUN apt-get update \
 && apt-get install -y --no-install-recommends ca-certificates curl dnsmasq-base haproxy iptables jq restic rsync \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* \
 && printf '#!/bin/sh\nexec /var/lib/muster/k3s/bin/k3s kubectl "$@"\n' >/usr/local/bin/kubectl \
 && chmod +x /usr/local/bin/kubectl
# The machines run with apparmor=unconfined, so the host's AppArmor profiles attach to their programs by path. The profile
# for /usr/bin/curl denies access to muster's socket, which the health check needs.
RUN mv /usr/bin/curl /usr/local/bin/
COPY config/compose config/examples/shop.yaml /opt/compose/
# A clone on Windows has other line ends.
RUN sed -i 's/\r$//' /opt/compose/*

FROM base
VOLUME /var/lib/muster
HEALTHCHECK --interval=10s --timeout=10s --start-period=2m \
  CMD ["muster", "status", "--wait", "ready", "--timeout", "5s"]
ENTRYPOINT ["muster"]
CMD ["up"]
