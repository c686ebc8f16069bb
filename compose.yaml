# Three machines with k3s and an example shop, on any computer with Docker. docs/compose.md has what to try with them.
#
#     docker compose up --wait        # then open http://localhost:8080
name: muster

x-image: &image
  image: muster-compose
  # It is built here, once, with the service `laptop`. No registry has it.
  pull_policy: never
  init: true

x-node: &node
  <<: *image
  command: [sh, /opt/compose/node.sh]
  depends_on: [laptop]
  # The page says what each of these rights is for.
  cap_add: [NET_ADMIN, SYS_ADMIN, SYS_PTRACE]
  security_opt: [seccomp=unconfined, apparmor=unconfined, label=disable]
  devices: [/dev/net/tun]
  cgroup: private
  environment: { MUSTER_LOG: text }
  tmpfs: ["/run:exec,mode=755"]
  healthcheck:
    # Takes a fraction of the processor time of `muster status`.
    test: curl --silent --unix-socket /run/muster.sock http://muster/v1/status | jq -r .self.stage | grep -x ready
    interval: 5s
    # The first start downloads k3s.
    start_period: 15m

services:
  node-1: { <<: *node, hostname: node-1, volumes: ["node-1:/var/lib", "token:/mnt/token:ro"] }
  node-2: { <<: *node, hostname: node-2, volumes: ["node-2:/var/lib", "token:/mnt/token:ro"] }
  node-3: { <<: *node, hostname: node-3, volumes: ["node-3:/var/lib", "token:/mnt/token:ro"] }
  # These two are off until `--scale` asks for them. In a profile, `down` would leave them running.
  # Compose before 2.24 ignores `scale: 0`, but obeys `replicas: 0`.
  node-4: { <<: *node, hostname: node-4, volumes: ["node-4:/var/lib", "token:/mnt/token:ro"], deploy: { replicas: 0 } }
  node-5: { <<: *node, hostname: node-5, volumes: ["node-5:/var/lib", "token:/mnt/token:ro"], deploy: { replicas: 0 } }

  # The operator's computer, outside of the cluster. It makes the token, and passes the ports on to a machine that is on.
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
    # Older engines then do not answer at all.
    dns_opt: ["timeout:1", "attempts:1"]
    cap_drop: [ALL]
    tmpfs: [/run]
    healthcheck:
      test: [CMD, test, -e, /run/ready]
      interval: 3s
      start_period: 15m

volumes: { node-1: {}, node-2: {}, node-3: {}, node-4: {}, node-5: {}, laptop: {}, token: {} }
