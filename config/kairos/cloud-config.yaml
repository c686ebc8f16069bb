#cloud-config
# The cloud-config for an image built from the Dockerfile in this directory. Use the same file for all machines.
#
# This token is a public example, and muster warns about it. Create your own token, and use it on all machines:
#     muster token new --expect 3 --network shop-12
install: {auto: true, device: auto, reboot: true}
hostname: node-{{ trunc 4 .MachineID }}
users:
  - name: admin
    groups: [admin]
    ssh_authorized_keys: ["ssh-ed25519 AAAA… admin"]
muster:
  token: muster1w8Rdw1A9rNxeHS4mwaSeb7RCZf5ipwReNMvciXQdS9yQecYkQNpWb4AWNuPhmXK
