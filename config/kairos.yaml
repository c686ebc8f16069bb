#cloud-config
# muster accepts an existing Kairos cloud-config unchanged. Use a *core* image that includes muster (see
# kairos/Dockerfile). In a *standard* image, the Kairos provider acts on the same file, and muster does not start. All
# machines of a cluster must run muster, because muster is not compatible with EdgeVPN.
#
# There are three differences from Kairos. A single machine also needs a token, which you can create with
# `muster token new --expect 1 --network NAME`. Installation by QR code is not supported. Neither is SSH access through
# `agent.recovery`.
#
# Replace the placeholder `muster1…` with a token from `kairosctl generate-token`, or with a new token of muster:
#     muster token new --expect 3 --network shop-12
hostname: node-{{ trunc 4 .MachineID }}
users:
  - {name: kairos, groups: [admin]}
# Settings for servers. `k3s-agent:` configures agents, and applies only with `enabled: true`.
k3s:
  # Before k3s v1.36.5, this lets anyone who reaches port 6443 pull the cached images.
  embedded_registry: true
  args: ["--disable=traefik"]
# A virtual IP address that fails over between the servers. muster implements it without kube-vip.
kubevip: {eip: 192.0.2.10}
p2p:
  # muster uses this ID as the network name.
  network_id: shop-12
  # The initial number of machines. With EdgeVPN, any group of this size starts a cluster, so two clusters may form.
  # muster forms a single cluster.
  minimum_nodes: 3
  # The number of servers in addition to the first server, so three in total.
  auto: {ha: {enable: true, master_nodes: 2}}
  network_token: muster1…
