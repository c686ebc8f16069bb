# Connects machines on networks that have no multicast between them. List a few machines that are usually running,
# through which the others are discovered. Use the same list on all machines, including the listed machines.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
  discovery:
    mdns: false
    peers:
      - 192.0.2.11
      - 198.51.100.12:7946
      - node3.shop-12.example
