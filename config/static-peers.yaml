# Connects machines on networks that have no multicast between them. List a few machines that are usually running,
# through which the others are discovered. Use the same list on all machines, including the listed machines.
#
# This token is a public example, and muster warns about it. Create your own token, and use it on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecYkQNpWb4AWNuPhmXK
  discovery:
    mdns: false
    peers:
      - 192.0.2.11
      - 198.51.100.12:7946
      - node3.shop-12.example
