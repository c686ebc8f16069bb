# Machines on one trusted network, without the encrypted mesh: k3s uses the machines' own addresses, still with mutual TLS.
# A server must keep its address, so reserve it in the DHCP server.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
  vpn: {mode: none}
