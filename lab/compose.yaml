# For Kubernetes with pods, take the compose.yaml in the root of the repository. This one runs etcd, with fewer rights.
#
# A cluster on one machine, every node a container. All containers are the same. Docker gives each its name and
# address, and the nodes decide among themselves which of them are servers. In the root of the repository:
#
#     export NODES=3 COMPOSE_FILE=lab/compose.yaml
#     docker compose build
#     (umask 077; docker compose run --rm -T token > lab/compose/token)   # once: names how many are expected
#     docker compose up --detach
#     docker compose exec node muster status
#
# `up --detach --scale node=5` adds two nodes that were not expected, which join as agents. `docker kill` and
# `docker start` of a container are a power cut: the node comes back as itself. `down --volumes` ends
# everything. Works with docker-compose 1.29, too.
services:
  node:
    image: muster
    build: ..
    scale: ${NODES:-3}
    secrets: [token]
    volumes:
      - ./compose/muster.yaml:/etc/muster/muster.yaml:ro
      # A volume without a name: each container has its own, and keeps it until the container is removed.
      - /var/lib/muster
    read_only: true
    tmpfs: [/run, /tmp]
    cap_drop: [ALL]
    cap_add:
      # WireGuard: the interface, its addresses and routes.
      - NET_ADMIN
      # The token file belongs to the user who made it, and nobody else may read it.
      - DAC_OVERRIDE
    security_opt: [no-new-privileges]
    # Where the kernel has no WireGuard, wireguard-go makes the interface.
    devices: [/dev/net/tun]
    # Reaps wireguard-go, which detaches itself.
    init: true

  token:
    image: muster
    profiles: [token]
    command: token new --expect ${NODES:-3} --network compose
    # The output is a token, which is secret.
    logging: { driver: none }
    network_mode: none

secrets:
  token:
    file: ${TOKEN_FILE:-./compose/token}
