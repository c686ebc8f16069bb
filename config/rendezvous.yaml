# Connects machines on different networks that do not know each other's addresses. They find each other through a host
# that runs `muster rendezvous`, which prints the address below. Use the same list on all machines. All machines may be
# behind NAT (see docs/rendezvous.md).
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
  discovery:
    rendezvous:
      - /ip4/192.0.2.7/tcp/4001/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8
