# Connects machines on different networks that do not know each other's addresses. They find each other through a host
# that runs `muster rendezvous`, which prints the address below. Use the same list on all machines. All machines may be
# behind NAT (see docs/rendezvous.md).
#
# This token is a public example, and muster warns about it. Create your own token, and use it on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecYkQNpWb4AWNuPhmXK
  discovery:
    rendezvous:
      - /ip4/192.0.2.7/tcp/4001/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8
