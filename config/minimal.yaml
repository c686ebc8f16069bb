# The minimal configuration for three machines. Install it on each machine as /etc/muster/muster.yaml (mode 0600).
#
# This token is a public example, and muster warns about it. Create your own token, and use it on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecYkQNpWb4AWNuPhmXK
