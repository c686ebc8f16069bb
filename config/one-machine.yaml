# Starts with one machine. More machines can join later as agents. Start them after the first machine is ready, and give
# them the token that `muster token pin` prints there. With the unpinned token, a machine that cannot reach the first
# machine forms its own cluster.
#
# This token is a public example, and muster warns about it. Create your own token:
#     muster token new --expect 1 --network home
muster:
  token: muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecP61ouHDsLcj49nTf3
