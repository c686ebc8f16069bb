# Three machines with k3s and an example shop, on any computer with Docker. docs/compose.md describes what to try.
#
#     docker compose up --wait        # then open http://localhost:8080
name: muster

x-image: &image
  image: muster-compose
  # The service `laptop` builds this image locally. It is not in any registry.
  pull_policy: never
  init: true

x-node: &node
  <<: *image
  command: [sh, /opt/compose/node.sh]
  depends_on: [laptop]
  # docs/compose.md explains each of these privileges.
  cap_add: [NET_ADMIN, SYS_ADMIN, SYS_PTRACE, NET_RAW, MKNOD, AUDIT_WRITE]
  security_opt: [seccomp=unconfined, apparmor=unconfined, label=disable]
  devices: [/dev/net/tun]
  cgroup: private
  environment: { MUSTER_LOG: text }
  tmpfs: ["/run:exec,mode=755"]
  healthcheck:
    # curl needs much less CPU time than `muster status`.
    test: curl --silent --unix-socket /run/muster.sock http://muster/v1/status | jq -r .self.stage | grep -x ready
    interval: 5s
    # The first start downloads k3s.
    start_period: 15m

services:
  node-1: { <<: *node, hostname: node-1, volumes: ["node-1:/var/lib", "token:/mnt/token:ro"] }
  node-2: { <<: *node, hostname: node-2, volumes: ["node-2:/var/lib", "token:/mnt/token:ro"] }
  node-3: { <<: *node, hostname: node-3, volumes: ["node-3:/var/lib", "token:/mnt/token:ro"] }
  # These two machines start only with `--scale`. A Compose profile is not used, because `down` would leave them running.
  # Compose before 2.24 ignores `scale: 0`, but obeys `replicas: 0`.
  node-4: { <<: *node, hostname: node-4, volumes: ["node-4:/var/lib", "token:/mnt/token:ro"], deploy: { replicas: 0 } }
  node-5: { <<: *node, hostname: node-5, volumes: ["node-5:/var/lib", "token:/mnt/token:ro"], deploy: { replicas: 0 } }

  # The operator's computer, outside of the cluster. It creates the token, and forwards the ports to a running machine.
  laptop:
    <<: *image
    build: { context: ., target: compose }
    command: [sh, /opt/compose/laptop.sh]
    hostname: laptop
    ports:
      - 127.0.0.1:${SHOP_PORT:-8080}:30080
      - 127.0.0.1:${PAGE_PORT:-8081}:30081
      - 127.0.0.1:${KUBE_PORT:-8443}:30443
    environment:
      PAGE_PORT: ${PAGE_PORT:-8081}
      KUBE_PORT: ${KUBE_PORT:-8443}
    volumes: ["laptop:/root", "token:/mnt/token"]
    # Otherwise Docker would ask your network for the name of a machine that is off.
    dns: [127.0.0.1]
    # Older Docker engines never answer such a query, so keep the timeout short.
    dns_opt: ["timeout:1", "attempts:1"]
    cap_drop: [ALL]
    tmpfs: [/run]
    healthcheck:
      test: [CMD, test, -e, /run/ready]
      interval: 3s
      start_period: 15m

volumes: { node-1: {}, node-2: {}, node-3: {}, node-4: {}, node-5: {}, laptop: {}, token: {} }
