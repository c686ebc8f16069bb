#cloud-config
# The cloud-config for an image built from the Dockerfile in this directory. Use the same file for all machines.
#
# Replace the placeholder `muster1…` with a new token, and use the same token on all machines:
#     muster token new --expect 3 --network shop-12
install: {auto: true, device: auto, reboot: true}
hostname: node-{{ trunc 4 .MachineID }}
users:
  - name: admin
    groups: [admin]
    ssh_authorized_keys: ["ssh-ed25519 AAAA… admin"]
muster:
  token: muster1…
