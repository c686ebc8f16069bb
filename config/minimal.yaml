# The minimal configuration for three machines. Install it on each machine as /etc/muster/muster.yaml (mode 0600).
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
muster:
  token: muster1…
