# Runs only the mesh, which gives every machine a fixed IP address and encrypted connections to all other machines.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
  distribution: {kind: none}
