# Starts with one machine. More machines can join later as agents. Start them after the first machine is ready, and give
# them the token that `muster token pin` prints there. With the unpinned token, a machine that cannot reach the first
# machine forms its own cluster.
#
# Replace the placeholder `muster1…` with a new token:
#     muster token new --expect 1 --network home
muster:
  token: muster1…
