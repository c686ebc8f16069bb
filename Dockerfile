# The container image for every machine of a cluster. It contains no role, name or address.
#
#     docker build --tag muster .
#
# lab/compose.yaml runs an etcd cluster from this image. compose.yaml uses the stage `compose`, which can also run pods.
#
# The daemon needs NET_ADMIN to create its WireGuard interface. It runs as root, because ip(8) drops that capability for
# other users. Commands that need no mesh work as any user: `docker run --user nobody muster token new …`.

FROM node:26-bookworm-slim AS build
WORKDIR /muster
COPY package.json package-lock.json .npmrc ./
COPY scripts/setup.mjs scripts/
RUN node scripts/setup.mjs
COPY . .
RUN npm run bundle && cp --dereference node_modules/.bin/node dist/

FROM debian:bookworm-slim AS base
# The servers need etcd, and Node needs libatomic. wireguard-go is used if the kernel lacks WireGuard.
RUN apt-get update \
 && apt-get install -y --no-install-recommends etcd-server iproute2 libatomic1 wireguard-go wireguard-tools \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/* \
 && ln -s ../lib/muster.mjs /usr/local/bin/muster
# Use the Node version that package-lock.json pins.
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
# A clone on Windows may have CRLF line endings.
RUN sed -i 's/\r$//' /opt/compose/*

FROM base
VOLUME /var/lib/muster
HEALTHCHECK --interval=10s --timeout=10s --start-period=2m \
  CMD ["muster", "status", "--wait", "ready", "--timeout", "5s"]
ENTRYPOINT ["muster"]
CMD ["up"]
