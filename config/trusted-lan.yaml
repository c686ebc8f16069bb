# Machines on one trusted network, without the encrypted mesh: k3s uses the machines' own addresses, still with mutual TLS.
# A server must keep its address, so reserve it in the DHCP server.
#
# This token is a public example, and muster warns about it. Create your own token, and use it on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecYkQNpWb4AWNuPhmXK
  vpn: {mode: none}
