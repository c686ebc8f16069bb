# Over compose.yaml: k3s instead of etcd, with a binary of this machine.
#
#     export NODES=3 COMPOSE_FILE=lab/compose.yaml:lab/compose.k3s.yaml K3S_BIN=/usr/local/bin/k3s
#
# Then go on as in compose.yaml. Servers run without kubelet, because containers in containers need more rights.
# Use one or three containers: any other container would be an agent, which is never ready without a kubelet.
services:
  node:
    volumes:
      - ./compose/muster.k3s.yaml:/etc/muster/muster.yaml:ro
      - ${K3S_BIN:?is the path of a k3s binary}:/usr/local/bin/k3s:ro
      # Volumes of each container's own, like /var/lib/muster.
      - /var/lib/rancher
      - /etc/rancher
